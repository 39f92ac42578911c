"""Start and stop a node's components as the node serves, is fenced, reloads or stops.

A component with `run: one` must never run on two nodes at once. So a guard process kills it when its node has had no
lease for a while. That time outlasts an election, but ends before the cluster declares a silent node dead, and starts
the component elsewhere (protocol rule 472).

A stopping node first lets its components finish their calls, and keeps serving until they have exited. Only its
forwarders outlast its clients (`forwarder.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pkgutil import resolve_name
from typing import TYPE_CHECKING, Any, ClassVar, Final

from twisted.internet import defer, task

from wampha.config.checks.limits import DRAIN_END_S
from wampha.config.cluster import ClusterSettings
from wampha.config.components import ComponentSettings, startup_problems
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.extensions.interface import Extension
from wampha.system.threads import Threads

if TYPE_CHECKING:
    from wampha.extensions.components.components import Components

# The time between SIGTERM and SIGKILL for components, as a share of the node's stop deadline. The node keeps serving
# until they have exited.
_STOP_SHARE: Final = 0.2
_STOP_S: Final = 5.0  # upper limit
_CALLS_SHARE: Final = 0.7  # the longest wait for the components' calls before that, as a share of the deadline
_POLL_S: Final = 0.05
_LAST_EVENTS_S: Final = 0.3  # for the forwarders, if the clients have used all the time for the drain
# A `run: one` component runs this long without a lease, plus the election timeout. So it outlasts an election, and
# ends 1.8 s before a silent node is declared dead by default.
_GRACE_S: Final = 2.0
# A lease ends at most the election timeout plus 0.3 s after a node's silence begins. The rest is time for the kill.
_LEASE_MARGIN_S: Final = 0.5


def singleton_grace_s(cluster: ClusterSettings | None) -> float:
    """Return the time without a lease after which the guard kills the `run: one` components (protocol rule 472)."""
    usual_s = _GRACE_S + max(0.5, 0 if cluster is None else cluster.election_timeout_s)
    if cluster is None or cluster.dead_after_s is None:
        return usual_s
    return min(usual_s, cluster.dead_after_s - cluster.election_timeout_s - _LEASE_MARGIN_S)


class ComponentsExtension(Extension):
    """Runs the section `components`, from the time that the node first serves."""

    COUNTERS: ClassVar[Mapping[str, str]] = {
        "forwarder_events_dropped": "events that an HTTP forwarder has dropped before their web server accepted them"
    }

    _GROUP: ClassVar[str] = "wampha.extensions.components.components:Components"  # `wampha check` does not import it

    _settings: Settings
    _wanted: Sequence[ComponentSettings] = ()
    _drain_ends_at = 0.0
    _components: Components | None = None

    @staticmethod
    def check(document: Document, settings: Settings) -> None:
        for index, component in enumerate(settings.components):
            for key, message in startup_problems(component):
                document.warn(("components", index, key), message)

    def prepare(self, settings: Settings) -> Callable[[], None]:
        """Return a function that starts, stops or restarts components to match `settings`."""
        resolve_name(self._GROUP)  # in `_create`, the import would block the event loop
        wanted = self._components_in(settings)

        def apply() -> None:
            self._settings = settings
            self._wanted = wanted
            if self._components is not None:
                self._components.reconfigure(wanted)

        return apply

    def _components_in(self, settings: Settings) -> Sequence[ComponentSettings]:
        return settings.components

    def on_serving(self) -> None:
        """Start the components. One with `run: one` starts once it has its cluster-wide lock."""
        if self._components is None:
            self._components = self._create()
            self.host.router.session_manager.close_watchers.append(self._components.on_session_closed)
            self.host.counters.problems.watch(self._components.problems)
        self._components.on_serving()
        self._components.reconfigure(self._wanted)

    def _create(self) -> Components:
        group: type[Components] = resolve_name(self._GROUP)
        host = self.host
        node = self._settings.node
        cluster = self._settings.cluster
        return group(
            node=node.name,
            listeners=host.listeners,
            singletons=host.router.singletons,
            ledger=host.ledger,
            cluster_queries=host.router.cluster_queries,
            counters=host.counters,
            reactor=host.reactor,
            threads=Threads(reactor=host.reactor, counters=host.counters),  # a hanging disk must not delay logins
            clustered=cluster is not None,
            run_dir=node.run_dir,
            stop_s=min(_STOP_S, _STOP_SHARE * node.drain.deadline_s),
            grace_s=singleton_grace_s(cluster),
        )

    def on_clustered(self) -> None:
        """Apply the cluster's rules to the `run: one` components that started while this node was standalone.

        From now on they are killed if this node stops serving, before another node starts them.
        """
        if self._components is not None and not self._components.clustered:
            self._components.grace_s = singleton_grace_s(self._settings.cluster)
            self._components.on_clustered()

    def on_fenced(self) -> None:
        """Stop the components with `run: each`."""
        if self._components is not None:
            self._components.on_fenced()

    def drain(self) -> defer.Deferred[Any]:
        """Let the components finish their calls, within `node.drain`, and then stop them. Retire the forwarders."""
        components = self._components
        drain = self._settings.node.drain
        if components is None:
            return defer.succeed(None)
        self._drain_ends_at = self.host.reactor.seconds() + max(drain.deadline_s - DRAIN_END_S, drain.deadline_s / 2)
        components.retire_forwarders()
        return self._drain_others(components)

    def _drain_others(self, components: Components) -> defer.Deferred[Any]:
        drain = self._settings.node.drain
        finished: defer.Deferred[None] = defer.Deferred()
        limit_s = _CALLS_SHARE * drain.deadline_s
        finished.addTimeout(limit_s, self.host.reactor, onTimeoutCancel=lambda *_: None)
        sessions = self.host.router.session_manager
        calls_s = min(drain.calls_s, limit_s)  # so that the components give up their procedures before SIGTERM
        sessions.drain_components(answer_s=drain.answer_s, calls_s=calls_s, done=lambda: finished.callback(None))
        answered = defer.DeferredList(
            [finished, self._other_invocations(), self._other_forwarders(components, limit_s)]
        )
        return answered.addCallback(lambda _: components.end_components())

    def finish(self) -> defer.Deferred[Any]:
        """Let the forwarders send their last events, in the time that the clients have left of the drain."""
        if self._components is None:
            return defer.succeed(None)
        within_s = max(_LAST_EVENTS_S, self._drain_ends_at - self.host.reactor.seconds())
        return self._components.finish_forwarders(within_s, self.host.other_workers_drain)

    def stop(self) -> defer.Deferred[Any]:
        return defer.succeed(None) if self._components is None else self._components.stop()

    @defer.inlineCallbacks
    def _other_invocations(self) -> Any:
        """Wait up to `answer_s` until all sessions on this node have finished their current invocations.

        Wait only if some component has no `role`. It logs in like any client, so its session cannot be told from the
        others.
        """
        if all(component.role for component in self._settings.components):
            return
        reactor = self.host.reactor
        sessions = self.host.router.session_manager.sessions.values()
        until = reactor.seconds() + self._settings.node.drain.answer_s
        pending = [(each, set(each.invocations)) for each in sessions if each.invocations]
        while reactor.seconds() < until and any(not ids.isdisjoint(each.invocations) for each, ids in pending):
            yield task.deferLater(reactor, _POLL_S)

    @defer.inlineCallbacks
    def _other_forwarders(self, components: Components, limit_s: float) -> Any:
        """Wait until the forwarders with `router` have unsubscribed, because the clients' drain may disconnect them."""
        reactor = self.host.reactor
        until = reactor.seconds() + limit_s
        while reactor.seconds() < until and components.has_forwarder_among_clients():
            yield task.deferLater(reactor, _POLL_S)

    def status(self) -> dict[str, Any]:
        return {"components": self._components.status()} if self._components is not None else {}
