"""Generate random commands for histories, a job queue and inboxes, which refer to what a machine has stored."""

from __future__ import annotations

import random
from typing import Any

from tests.unit.state.commands import ANN, A
from wampha.state.commands import (
    BELOW,
    FAILED_JOBS,
    JOB_KEYS,
    JOBS,
    VERSION,
    Clear,
    Command,
    DeclareOrdered,
    Delete,
    DropSegments,
    Erase,
    EventToStore,
    Expire,
    ExpireSegments,
    ExtendedEventToStore,
    ExtendedHistorySpec,
    ExtendInboxes,
    HistorySpec,
    InboxStoreBatch,
    KeptEvent,
    MoveJobs,
    Posted,
    Spill,
    Up,
)
from wampha.state.history import History
from wampha.state.inbox_requests import Close, Filter, Finish, InboxLimits, Listen, Open, Save, Trim
from wampha.state.tables import Tables

REALM = "realm1"
FIRST_COMMANDS = (Up(A, (), "", "", VERSION), DeclareOrdered(A, 1, (), "epoch"), ExtendInboxes(1))
KEYS = [b"key %d" % number for number in range(400)]
_HOLDER = 7
_GROUP = Filter("m.#", "group")
_QUEUE = (ExtendedHistorySpec(JOBS, "queue", 1 << 40, 1 << 17),)
_PAYLOAD_SIZES = ([50], [5, 100, 900], [100] * 10 + [1500, 5000], [100] * 200 + [70_000])


class RandomCommands:
    """A seeded source of commands. Plain events have topics below `p.`, ordered ones below `c.`."""

    def __init__(self, seed: int, *, with_segments: bool = False) -> None:
        self._with_segments = with_segments
        self._chance = chance = random.Random(seed)
        self._topics = chance.choice((1, 5, 60))
        self._sizes = _PAYLOAD_SIZES[seed % len(_PAYLOAD_SIZES)]
        self._inbox_limits = InboxLimits(100, chance.choice((20_000, 1 << 20)), 1 << 28, True)
        self._batches = 0
        self._tables = Tables()
        self._choose_limits()

    def next(self, tables: Tables) -> Command:
        self._tables = tables
        if self._chance.random() < 0.02:
            self._choose_limits()
        adding = (self._plain, self._ordered, self._ordered, self._jobs, self._posted, self._for_inbox)
        removing = (self._move_jobs, self._expire, self._erase)
        of_segments = (self._spill, self._spill, self._spill, self._remove_segments) if self._with_segments else ()
        return self._chance.choice(2 * adding + removing + of_segments)() or self._plain()

    def _choose_limits(self) -> None:
        chance = self._chance

        def limits() -> tuple[int, int]:
            return chance.choice((20, 100, 400)), chance.choice((200, 30_000, 1 << 26, 1 << 26))

        self._plain_specs = (HistorySpec("prefix", "p.", *limits()),)
        self._chat = (ExtendedHistorySpec("prefix", "c.", *limits(), True, chance.choice((0, 0, 3, 30))),)
        self._overlapping = (ExtendedHistorySpec("prefix", "c.t", *limits(), False, chance.choice((0, 9))), *self._chat)

    def _batch(self, *requests: Any) -> Command:
        self._batches += 1
        return InboxStoreBatch(A, self._batches, 20, 1 << 20, requests)

    def _topic(self, first: str) -> str:
        return f"{first}.t{self._chance.randrange(self._topics)}" + self._chance.choice(20 * [""] + ["é"])

    def _count(self) -> int:
        return self._chance.choice((1, 1, 7, 30))

    def _events(self, first: str) -> list[KeptEvent]:
        chance = self._chance
        events = []
        for _ in range(self._count()):
            publication = chance.getrandbits(52) + 1
            time_ms = 10 * self._batches + chance.randrange(30)
            details = chance.choice((b"", b"\x81\xa1a\x01"))
            data = chance.randbytes(chance.choice(self._sizes))
            events.append(KeptEvent(publication, self._topic(first), time_ms, 9, False, b"", details, 0, 1, data))
        return events

    def _plain(self) -> Command:
        is_retained = self._chance.random() < 0.2
        requests = [EventToStore(REALM, event, is_retained, self._plain_specs) for event in self._events("p")]
        clears = [Clear(REALM, "prefix", self._topic("p"))] if self._chance.random() < 0.1 else []
        return self._batch(*requests, *clears)

    def _ordered(self) -> Command:
        specs = self._chance.choice((self._chat, self._chat, self._overlapping))
        keys = self._chance.choice((KEYS, [b""], [*KEYS[:9], b""]))
        events = self._events("c")
        return self._batch(
            *(ExtendedEventToStore(REALM, each, False, specs, self._chance.choice(keys)) for each in events)
        )

    def _jobs(self) -> Command:
        events = self._events("j")
        return self._batch(
            *(ExtendedEventToStore(REALM, each, False, _QUEUE, self._chance.choice(KEYS)) for each in events)
        )

    def _posted(self) -> Command:
        first, specs = self._chance.choice((("m", ()), ("m", ()), ("c", self._chat)))
        return self._batch(*(Posted(REALM, event, False, specs) for event in self._events(first)))

    def _for_inbox(self) -> Command:
        chance = self._chance
        name = f"device{chance.randrange(5)}"
        table = self._tables.kept.inboxes.get(REALM)
        if table is None or name not in table.inboxes:
            wanted = chance.choice((Filter("m.#"), Filter("c.#"), Filter(self._topic("m")), _GROUP))
            opened = Open(REALM, name, 0, _HOLDER, ANN, 99, False, self._inbox_limits)
            return self._batch(opened, Listen(REALM, name, _HOLDER, (wanted,), (), 10))
        other = chance.choice(list(table.inboxes.values()))
        serials = tuple(chance.sample(list(other.queue[other.head :]), min(other.count, self._count()))) or (1,)
        requests = (
            Save(REALM, name, _HOLDER, chance.randrange(table.serial + 1), b""),
            Trim(REALM, other.name, 0, other.event_bytes * 3 // 4),
            Trim(REALM, other.name, 0, 1 << 62, serials, chance.choice(("erased", "expired"))),
            Finish(REALM, name, _HOLDER, _GROUP, serials),
            Close(REALM, name, _HOLDER, 5, chance.choice((0, 9, 9))),
            Open(REALM, name, _HOLDER, _HOLDER, ANN, 99, False, self._inbox_limits),
        )
        return self._batch(chance.choice(requests))

    def _filled(self) -> list[tuple[tuple[str, str], History]]:
        archive = self._tables.kept.of(REALM)
        return [each for each in sorted(archive.histories.items()) if each[1].events] if archive else []

    def _move_jobs(self) -> Command | None:
        chance = self._chance
        queues = [(kind, jobs) for (kind, name), jobs in self._filled() if name == "queue"]
        if not queues:
            return None
        source, jobs = chance.choice(queues)
        rows = [(each.index, each.place, each.event.publication, chance.choice(("", "bad"))) for each in jobs.events]
        if chance.random() < 0.5:
            chance.shuffle(rows)
        target = "" if source == JOB_KEYS else chance.choice((JOBS, FAILED_JOBS, JOB_KEYS, ""))
        return MoveJobs(A, REALM, "queue", source, target, tuple(rows[: self._count()]))

    def _expire(self) -> Command | None:
        if not (filled := self._filled()):
            return None
        pattern, history = self._chance.choice(filled)
        before_ms = self._chance.choice(list(history.events)).event.time_ms
        return self._batch(Expire(REALM, *pattern, before_ms, self._count()))

    def _spill(self) -> Command | None:
        if not (filled := [(pattern, history) for pattern, history in self._filled() if pattern[0] == "prefix"]):
            return None
        pattern, history = self._chance.choice(filled)
        first = history.events[0].event.publication
        return Spill(A, REALM, *pattern, first, self._count(), self._chance.choice((1000, 1 << 22)), 1 << 24, 0)

    def _remove_segments(self) -> Command | None:
        if not (all_segments := self._tables.kept.all_segments()):
            return None
        name, segments = self._chance.choice(list(all_segments.items()))
        first, last = self._chance.choices(segments.rows[:3], k=2)
        drop = DropSegments(A, *name, first.name, last.name)
        return self._chance.choice((drop, ExpireSegments(A, *name, last.last_ms, 5000)))

    def _erase(self) -> Command | None:
        if not (filled := self._filled()):
            return None
        event = self._chance.choice(list(self._chance.choice(filled)[1].events)).event
        of_several = (
            Erase(A, REALM, "exact", event.topic, 1),
            Delete(A, REALM, BELOW, event.topic, 1, 0),
            Erase(A, REALM, "prefix", "p.", 1),
        )
        return self._chance.choice((*of_several, *9 * [Delete(A, REALM, "exact", event.topic, 1, event.publication)]))
