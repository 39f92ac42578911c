"""Counts the recent *disruptions*: each time that the node closes, pauses or refuses a client, or drops its message.

To add a reason, define a `Reason` beside the code that disrupts the client, and pass it to `Problems.count`. A repeated
reason becomes a note in the status (`observe/status/disruption_notes.py`). It is never a problem, because one user
must not fail a health check.

Healthy clients cause some reasons too. The note then leaves "All is well" alone, unless one client is a *suspect*
often enough.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Callable
from statistics import median_low
from typing import Final, NamedTuple, Protocol

import attrs

FRESH_MINUTES: Final = 5  # a disruption counts for at most this long, and for at least one minute less
DISRUPTED_USERS_MAX: Final = 64  # kept for each reason and minute; rare users make room for frequent ones
DISRUPTION_TEXT_MAX: Final = 200  # characters of a name or URI; a cause may have twice as many
_STEADY_USERS: Final = 8  # of `DISRUPTED_USERS_MAX`; they are never dropped for being rare
_MINUTE_S: Final = 60.0


class Reason(NamedTuple):
    """A reason for disruptions. It must be a constant, because everybody who may see the status sees its texts."""

    kind: str  # of the note
    effect: str  # a clause in the past tense that says what happened to clients, and names the setting or cause
    remedy: str  # an imperative clause
    repeats: int = 3  # the number of fresh disruptions that cause the note
    per_user: bool = False  # one user alone must reach `repeats`, because single cases are normal in a crowd
    normal_if: str = ""  # a clause that says how healthy clients cause this reason
    suspect_repeats: int = 0  # with `normal_if`, the cases of one suspect that healthy clients don't reach


class Identity(Protocol):
    """A session, or any other object that names a user."""

    @property
    def realm(self) -> str: ...

    @property
    def authid(self) -> str: ...


class User(NamedTuple):
    """The `Identity` of a client whose session is not at hand."""

    realm: str
    authid: str
    client_id: str = ""  # distinguishes the devices that share a login


UNKNOWN_USER: Final = User("", "")


@attrs.define
class Share:
    """The disruptions that affected a user. `uri` and `cause` describe the latest one."""

    user: User
    count: int = 0  # too low if the user was dropped from a full table meanwhile
    uri: str = ""
    cause: str = ""


class Tally(NamedTuple):
    """The fresh disruptions for one reason."""

    reason: Reason
    total: int
    age_s: float  # of the latest one
    shares: list[Share]  # of each login, the largest first
    suspects: list[Share]  # of each client, the largest first; only for a reason with `normal_if`


class _Minute:
    """The disruptions for one reason in one minute. It finds the frequent users with the method of Misra and Gries."""

    def __init__(self, now: float) -> None:
        self.shares: dict[User, Share] = {}
        self._weights = Counter[User]()  # user -> its count, minus all that `_drop_rare_users` has subtracted
        self.began_at: Final = now
        self.last_at = now
        self.total = 0

    def add(self, user: User, uri: str, cause: str) -> None:
        if user not in self.shares:
            if len(self.shares) >= DISRUPTED_USERS_MAX:
                self._drop_rare_users()
            self.shares[user] = Share(user)
        share = self.shares[user]
        share.count += 1
        share.uri = uri
        share.cause = cause
        self._weights[user] += 1
        self.total += 1

    def _drop_rare_users(self) -> None:
        """Free about half of the table. The remaining users lose weight, so that a new one can overtake them.

        In a crowd that suffers equally, each user is rare, and none would reach `Reason.repeats`. So the first users in
        alphabetical order stay too. These are the same in each minute and on each node.
        """
        steady = sorted(self.shares)[:_STEADY_USERS]
        median = median_low(self._weights.values())
        self._weights = Counter({user: weight - median for user, weight in self._weights.items() if weight > median})
        self.shares = {user: self.shares[user] for user in (*steady, *self._weights)}


class _Window:
    """The disruptions for one reason in the last `FRESH_MINUTES`."""

    def __init__(self) -> None:
        self.minutes: Final = deque[_Minute](maxlen=FRESH_MINUTES)  # oldest first

    def add(self, now: float, user: User, uri: str, cause: str) -> None:
        minutes = self.minutes
        if not minutes or now - minutes[-1].began_at >= _MINUTE_S:
            minutes.append(_Minute(now))
        minutes[-1].add(user, uri[:DISRUPTION_TEXT_MAX], cause[: 2 * DISRUPTION_TEXT_MAX])
        minutes[-1].last_at = now

    def expire(self, now: float) -> None:
        while self.minutes and now - self.minutes[0].began_at >= FRESH_MINUTES * _MINUTE_S:
            self.minutes.popleft()

    def shares(self) -> list[Share]:
        shares: dict[User, Share] = {}
        for minute in self.minutes:
            for user, share in minute.shares.items():
                earlier = shares[user].count if user in shares else 0
                shares[user] = Share(user, earlier + share.count, share.uri, share.cause)
        return sorted(shares.values(), key=lambda share: (-share.count, share.user))


class Disruptions:
    """The disruptions of one process's clients in the last `FRESH_MINUTES`, in limited tables."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._cases: Final = defaultdict[Reason, _Window](_Window)  # reason -> all its cases, by login
        self._suspects: Final = defaultdict[Reason, _Window](_Window)  # reason -> its suspect cases, by client
        self._now: Final = now

    def add(
        self, reason: Reason, who: Identity, uri: str, cause: str, *, client_id: str = "", is_suspect: bool = True
    ) -> None:
        now = self._now()
        user = User(who.realm[:DISRUPTION_TEXT_MAX], who.authid[:DISRUPTION_TEXT_MAX])
        self._cases[reason].add(now, user, uri, cause)
        if reason.normal_if and is_suspect:
            self._suspects[reason].add(now, user._replace(client_id=client_id[:DISRUPTION_TEXT_MAX]), uri, cause)

    def fresh(self) -> list[Tally]:
        """Return a tally for each reason with a fresh disruption, even if that is too rare for a note."""
        now = self._now()
        tallies = []
        for reason, cases in self._cases.items():
            suspects = self._suspects[reason]
            cases.expire(now)
            suspects.expire(now)
            if cases.minutes:
                total = sum(minute.total for minute in cases.minutes)
                age_s = now - cases.minutes[-1].last_at
                tallies.append(Tally(reason, total, age_s, cases.shares(), suspects.shares()))
        return tallies
