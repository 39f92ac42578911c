"""Changed principals: whether who was let in would be let in again by what the listeners have now.

A session is judged by the listener or path that let it in. A client can resume it only where the same login would
work. After a move to another node, the listener or path at which it was resumed judges it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from wampha.auth.digests import evidence, matches_digest, matches_evidence
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.steps import Grant, Proved
from wampha.errors import SessionRefused
from wampha.routing.resume.tokens import authenticator_of
from wampha.routing.sessions.session import Session
from wampha.state.session_updates import Evidence

NO_SUCH_PRINCIPAL: Final = "wamp.error.no_such_principal"
GONE: Final = "Who was let in here is not known any more, or not as then: the configuration has changed."
_NOT_HERE: Final = (
    "This session cannot be resumed here: this listener or path does not accept its login. "
    "Resume it where it logged in, or open a new session."
)


class Revalidation:
    """One per node."""

    def __init__(self, listener_auths: Sequence[ListenerAuth]) -> None:
        """`listener_auths`: one for each listener; more may follow."""
        self._listener_auths: Final = listener_auths
        self._judged: dict[ListenerAuth, int] = {}  # doorway -> edition by which its sessions were judged

    def changed(self) -> Collection[ListenerAuth]:
        """The listeners that have let in others since this was asked for the last time."""
        present = {listener_auth: listener_auth.edition for listener_auth in self._listener_auths}
        changed = {
            listener_auth for listener_auth, edition in present.items() if self._judged.get(listener_auth, 1) != edition
        }
        self._judged = present
        return changed

    @staticmethod
    def is_valid(session: Session) -> bool:
        """Whether the principal of a session is as it was."""
        return session.listener_auth is None or is_grant_valid(session.grant, session.realm, session.listener_auth)


def check_resume(session: Session, listener_auth: ListenerAuth) -> None:
    """Raise SessionRefused unless a session of this node may be resumed at this listener or path."""
    proved = session.grant.proved
    if proved is None or session.listener_auth in (None, listener_auth):
        return
    same_authenticator = authenticator_digest(session) == listener_auth.authenticators.get(proved.method, b"")
    if not same_authenticator or not is_grant_valid(session.grant, session.realm, listener_auth):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)


def readmit(
    grant: Grant, realm: str, token: str, shown: Evidence | None, listener_auth: ListenerAuth
) -> tuple[Grant, ListenerAuth | None]:
    """Return the grant of another node's session, and the listener that judges it here. Raises SessionRefused.

    `shown` is the evidence of its token. An older node sends none; then the session is accepted as it is.
    """
    if shown is None:
        return grant, None
    proved = Proved(shown.method, shown.name, b"")
    standing = listener_auth.matching_digest(proved, realm, matches_evidence(token, shown.proof))
    if standing is None or authenticator_of(token) not in (b"", listener_auth.authenticators.get(shown.method)):
        raise SessionRefused(NO_SUCH_PRINCIPAL, _NOT_HERE)
    proved = msgspec.structs.replace(proved, standing=standing)
    return msgspec.structs.replace(grant, proved=proved), listener_auth


def authenticator_digest(session: Session) -> bytes:
    """Return the digest of the authenticator that admitted the session, or nothing."""
    proved, listener_auth = session.grant.proved, session.listener_auth
    return b"" if proved is None or listener_auth is None else listener_auth.authenticators.get(proved.method, b"")


def is_grant_valid(grant: Grant, realm: str, listener_auth: ListenerAuth) -> bool:
    """Whether this would be granted again."""
    proved = grant.proved
    return proved is None or listener_auth.matching_digest(proved, realm, matches_digest(proved.standing)) is not None


def evidence_of(grant: Grant, token: str) -> Evidence | None:
    """What a token says of by what its session was let in; None if nobody asks."""
    proved = grant.proved
    return None if proved is None else Evidence(proved.method, proved.name, evidence(token, proved.standing))
