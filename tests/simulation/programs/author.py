"""Write a random program during its rehearsal, so that each step fits what the sessions have at that point."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

from tests.simulation.programs import program as p
from tests.simulation.programs.actor import HELLO, Actor, Row
from tests.simulation.programs.program import IdFrom, Kind, Observation, Step
from tests.simulation.programs.routers import Router
from tests.simulation.programs.stage import Rehearsal

STEPS = 60
NAMES = "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
# There are few URIs, so that steps often affect each other.
TOPICS = ("t.a", "t.b", p.HISTORY_TOPIC)
TOPIC_ROWS = (*(("exact", topic) for topic in TOPICS * 2), ("prefix", "t."), ("wildcard", ".a"))
PROCEDURES = ("p.a", "p.b")
PROCEDURE_ROWS = (*(("exact", procedure) for procedure in PROCEDURES * 3), ("prefix", "p."))
META_TOPICS = (
    *(f"wamp.session.on_{event}" for event in ("join", "leave")),
    *(f"wamp.subscription.on_{event}" for event in ("create", "subscribe", "unsubscribe", "delete")),
    *(f"wamp.registration.on_{event}" for event in ("create", "register", "unregister", "delete")),
)
META_PREFIXES = ("wamp.", "wamp.session.", "wamp.subscription.", "wamp.registration.")
META_ROWS = (*(("exact", topic) for topic in META_TOPICS), *(("prefix", prefix) for prefix in META_PREFIXES * 2))

Message = list[Any] | None  # None if the session cannot send such a message now
Move = Callable[[Actor], Message]


class Author:
    """The writer of one program. Each seed prefers other kinds of messages, and leaves some out."""

    def __init__(self, seed: int, router: Router) -> None:
        chance = self._chance = random.Random(f"program {seed}")
        self._places: dict[str, int] = {}  # session -> number of its node
        self._rehearsal = Rehearsal(router, self._places)
        self._nodes = chance.choice((1, 2, 2, 2, 3, 3))
        self._watched = chance.random() < 0.6  # sessions subscribe to meta topics
        self._retains = chance.choice((0.0, 0.3, 0.6))
        self._focus = ""  # the URI of the latest step that had one
        weights: dict[Move, float] = {
            self._subscribe: 4,
            self._watch: 1.5 * self._watched,
            self._unsubscribe: 2,
            self._register: 3,
            self._unregister: 2,
            self._publish: 4,
            self._call: 3,
            self._answer: 3,
            self._cancel: 1,
            self._query: 2,
            self._query_row: 2,
            self._remove: 1,
            self._change: 1.5,
            self._kill: 0.5,
            self._leave: 1,
        }
        self._moves = list(weights)
        self._weights = [weight * chance.choice((0.05, 1, 1, 2)) for weight in weights.values()]

    def write(self) -> Rehearsal:
        for place in range(3):
            self._prepare(self._join(place % self._nodes, None))
        while len(self._rehearsal.steps) < STEPS:
            self._turn()
        return self._rehearsal

    # ---- turns

    def _prepare(self, actor: Actor) -> None:
        """Give one of the first sessions something to receive."""
        for move in (self._subscribe, self._register, *[self._watch] * self._watched):
            if self._chance.random() < 0.7:
                self._take(actor, move(actor))

    def _turn(self) -> None:
        chance, cue = self._chance, self._choose_cue()
        if len(self._present()) < chance.choice((2, 3, 3, 3, 3, 4, 5)) and len(self._places) < len(NAMES):
            actor = self._join(self._places[cue.receiver] if cue else chance.randrange(self._nodes), cue)
            if self._cues(actor) and chance.random() < 0.4:
                return
        else:
            actor = self._rehearsal.actors[cue.receiver] if cue else chance.choice(self._present())
            self._take(actor, self._reaction(actor, cue) or self._any_message(actor), cue, pauses=cue is None)
        for _ in range(chance.choice((0, 1, 1, 2, 2, 3, 4))):
            if not actor.ended:
                self._take(actor, self._any_message(actor))
        if not actor.ended and not self._cues(actor):
            self._take(actor, self._signal(actor))

    def _join(self, place: int, cue: Observation | None) -> Actor:
        name = NAMES[len(self._places)]
        self._places[name] = place
        self._rehearsal.take(Step(self._number, name, HELLO, cue, pauses=cue is None))
        return self._rehearsal.actors[name]

    def _take(self, actor: Actor, message: Message, cue: Observation | None = None, pauses: bool = False) -> None:
        if message is not None:
            self._rehearsal.take(Step(self._number, actor.name, message, cue, pauses))

    def _cues(self, but: Actor | None = None) -> list[Observation]:
        """Return the messages of the last step to which a session can react."""
        present = [actor.name for actor in self._present() if actor is not but]
        return [each for each in self._rehearsal.latest if each.receiver in present]

    def _choose_cue(self) -> Observation | None:
        cues = self._cues(self._rehearsal.actors[self._rehearsal.steps[-1].session])
        return self._chance.choice(cues) if cues and self._chance.random() < 0.95 else None

    def _reaction(self, actor: Actor, cue: Observation | None) -> Message:
        """Return a message that depends on the latest steps, or None."""
        if cue is None or self._chance.random() < 0.3:
            return None
        if "on_create" in cue.text and self._chance.random() < 0.3:
            listing = "subscription.list_subscribers" if "subscription.on" in cue.text else "registration.list_callees"
            return self._meta_call(f"wamp.{listing}", IdFrom(cue))
        if cue.kind is Kind.TRAFFIC and self._chance.random() < 0.3:
            return self._query(actor)
        return self._call(actor) if self._focus.startswith("p.") else self._publish(actor)

    def _signal(self, actor: Actor) -> Message:
        """Return a message that probably reaches another session, or None."""
        others = [each for each in self._present() if each is not actor]
        uris = [uri for each in others for _, uri in (*each.subscriptions, *each.registrations) if not p.is_meta(uri)]
        answer = self._answer(actor)
        if not uris or (answer and self._chance.random() < 0.5):
            return answer
        uri = _matching(self._chance.choice(uris))
        return [p.CALL, self._number, {}, uri, [self._number]] if uri in PROCEDURES else self._publication(uri)

    def _any_message(self, actor: Actor) -> list[Any]:
        while True:
            if message := self._chance.choices(self._moves, self._weights)[0](actor):
                return message

    # ---- choices

    @property
    def _number(self) -> int:
        return len(self._rehearsal.steps) + 1

    def _present(self) -> list[Actor]:
        return [actor for actor in self._rehearsal.actors.values() if not actor.ended]

    def _uri(self, uris: tuple[str, ...]) -> str:
        if self._focus not in uris or self._chance.random() < 0.3:
            self._focus = self._chance.choice(uris)
        return self._focus

    def _row(self, rows: tuple[Row, ...]) -> tuple[dict[str, Any], str]:
        """Return the options and the URI for a SUBSCRIBE or REGISTER."""
        focused = ("exact", self._focus)
        match, uri = focused if focused in rows and self._chance.random() < 0.4 else self._chance.choice(rows)
        self._focus = self._focus if p.is_meta(uri) else _matching(uri)
        return ({} if match == "exact" else {"match": match}), uri

    def _id_of_any(self, held: dict[Row, Observation]) -> IdFrom:
        (_, uri), source = self._chance.choice(list(held.items()))
        self._focus = self._focus if p.is_meta(uri) else _matching(uri)
        return IdFrom(source)

    def _flags(self, **probabilities: float) -> dict[str, Any]:
        return {name: True for name, probability in probabilities.items() if self._chance.random() < probability}

    # ---- messages

    def _subscribe(self, _: Actor) -> Message:
        options, uri = self._row(TOPIC_ROWS)
        return [p.SUBSCRIBE, self._number, options | self._flags(get_retained=self._retains), uri]

    def _watch(self, _: Actor) -> Message:
        return [p.SUBSCRIBE, self._number, *self._row(META_ROWS)]

    def _unsubscribe(self, actor: Actor) -> Message:
        return [p.UNSUBSCRIBE, self._number, self._id_of_any(actor.subscriptions)] if actor.subscriptions else None

    def _register(self, _: Actor) -> Message:
        options, uri = self._row(PROCEDURE_ROWS)
        # The other policies choose differently on each node.
        terms = self._chance.choice(({}, {}, {"invoke": "first"}, {"invoke": "last"}, {"force_reregister": True}))
        return [p.REGISTER, self._number, options | terms, uri]

    def _unregister(self, actor: Actor) -> Message:
        return [p.UNREGISTER, self._number, self._id_of_any(actor.registrations)] if actor.registrations else None

    def _publish(self, _: Actor) -> Message:
        return self._publication(self._uri(TOPICS))

    def _publication(self, topic: str) -> Message:
        options = self._flags(retain=self._retains, acknowledge=0.3)
        if self._chance.random() < 0.4:
            options["exclude_me"] = False
        return [p.PUBLISH, self._number, options, topic, [self._number]]

    def _call(self, _: Actor) -> Message:
        return [p.CALL, self._number, {}, self._uri(PROCEDURES), [self._number]]

    def _answer(self, actor: Actor) -> Message:
        if not actor.invocations:
            return None
        invocation = IdFrom(self._chance.choice(list(actor.invocations.values())))
        if self._chance.random() < 0.3:
            return [p.ERROR, p.INVOCATION, invocation, {}, "app.error", [self._number]]
        return [p.YIELD, invocation, {}, [self._number]]

    def _cancel(self, actor: Actor) -> Message:
        mode = self._chance.choice(("skip", "kill", "killnowait"))
        return [p.CANCEL, self._chance.choice(list(actor.calls)), {"mode": mode}] if actor.calls else None

    def _leave(self, _: Actor) -> Message:
        code = self._chance.choice(p.ENDINGS)
        return [code, {}, "wamp.close.normal"] if code in (p.GOODBYE, p.ABORT) else [code]

    # ---- meta calls

    def _meta_call(self, procedure: str, *args: Any) -> Message:
        return [p.CALL, self._number, {}, procedure, list(args)]

    def _query(self, _: Actor) -> Message:
        topic, procedure = self._focus if self._focus in TOPICS else "t.a", self._chance.choice(PROCEDURES)
        queries = (
            ("wamp.session.list",),
            ("wamp.session.get", IdFrom(self._chance.choice(list(self._rehearsal.actors.values())).welcome)),
            ("wamp.subscription.list",),
            ("wamp.subscription.match", topic),
            ("wamp.registration.list",),
            ("wamp.registration.lookup", procedure),
            ("wampha.retained.list", "", {"match": "prefix"}),
        )
        return self._meta_call(*self._chance.choice(queries))

    def _query_row(self, _: Actor) -> Message:
        holder = self._chance.choice(self._present())
        history = holder.subscriptions.get(("exact", p.HISTORY_TOPIC))
        if history and self._chance.random() < 0.5:
            return self._meta_call("wamp.subscription.get_events", IdFrom(history))
        held, name = self._chance.choice(
            ((holder.subscriptions, "subscription.{}_subscribers"), (holder.registrations, "registration.{}_callees"))
        )
        procedure = "wamp." + name.format(self._chance.choice(("list", "count")))
        return self._meta_call(procedure, self._id_of_any(held)) if held else None

    def _remove(self, _: Actor) -> Message:
        holder = self._chance.choice(self._present())
        procedure, held = self._chance.choice(
            ((p.REMOVE_SUBSCRIBER, holder.subscriptions), (p.REMOVE_CALLEE, holder.registrations))
        )
        return self._meta_call(procedure, self._id_of_any(held), IdFrom(holder.welcome)) if held else None

    def _change(self, _: Actor) -> Message:
        topic = self._uri(TOPICS)
        changes = (
            *[("wamp.session.add_testament", topic, [p.LAST_WORDS, self._number], {})] * 2,
            ("wamp.session.flush_testaments",),
            ("wamp.session.modify_details", IdFrom(self._chance.choice(self._present()).welcome), {"note": topic}),
            *[("wampha.retained.clear", topic)] * bool(self._retains) * 2,
        )
        return self._meta_call(*self._chance.choice(changes))

    def _kill(self, actor: Actor) -> Message:
        victim = self._chance.choice(self._present())
        # Several victims end in any order, which would decide the outcome of their open calls.
        if self._chance.random() < 0.2 and not any(each.invocations for each in self._present()):
            return self._meta_call(*self._chance.choice(((p.KILLS[1], "anonymous"), (p.KILLS[2],))))
        return None if victim is actor else self._meta_call(p.KILLS[0], IdFrom(victim.welcome))


def _matching(uri: str) -> str:
    """Return a topic or procedure that matches this URI or pattern."""
    return {"t.": "t.b", ".a": "t.a", "p.": "p.b"}.get(uri, uri)
