"""Run each uplink in one process of the cluster, with the supervision and the lock of a component (rule 645)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar

from twisted.internet import defer

from wampha.config.components import ComponentSettings
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.extensions.components.extension import ComponentsExtension
from wampha.extensions.uplinks import checks
from wampha.names.workers import node_of

if TYPE_CHECKING:
    from wampha.extensions.components.components import Components


class UplinksExtension(ComponentsExtension):
    """Runs the section `uplinks`, from the time that the node first serves."""

    COUNTERS: ClassVar[Mapping[str, str]] = {
        "uplink_events": "plain events that uplinks have passed, in both directions",
        "uplink_stored_events": "stored events that uplinks have passed, in both directions",
        "uplink_events_dropped": "plain events that uplinks have received, and could not pass",
        "uplink_gaps": "gaps that uplinks have found in stored events",
        "uplink_calls_failed": "calls that have failed because of an uplink or its line",
    }

    _GROUP = "wampha.extensions.uplinks.process:UplinkProcesses"

    @staticmethod
    def check(document: Document, settings: Settings) -> None:
        for path, message in checks.mistakes(settings):
            document.report(path, message)
        for path, message in checks.warnings(settings):
            document.warn(path, message)

    def _components_in(self, settings: Settings) -> Sequence[ComponentSettings]:
        from wampha.extensions.uplinks.process import component_of  # noqa: PLC0415 - `wampha check` does not need it

        is_first_worker = node_of(settings.node.name) == settings.node.name
        return [component_of(each) for each in settings.uplinks] if is_first_worker else ()

    def _drain_others(self, components: Components) -> defer.Deferred[Any]:
        """Return at once: the uplinks serve the node's clients until those have left, or a successor is ready."""
        return defer.succeed(None)

    def status(self) -> dict[str, Any]:
        return {"uplinks": list(self._components.status().values())} if self._components is not None else {}
