"""Keep the module names of release 0.14.0 importable. A former name gives the same module object as today's name.

`wampha/__init__.py` imports this module when Python first fails to find a module of Wampha.
"""

from __future__ import annotations

import sys
from functools import partial
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Final

# Former name -> today's name, both below `wampha`. Each row applies to the result of the rows before it.
_MOVES: Final = {
    # Packages, with all their modules
    "cluster": "links",
    "dashboard": "extensions.dashboard",
    "jobs": "extensions.jobs",
    "mqtt": "extensions.mqtt",
    "observe.actions": "admin.actions",
    "observe.http": "admin.http",
    "observe.lists": "admin.lists",
    "observe.page": "admin.page",
    "plugins": "extensions.plugins",
    "presence": "extensions.presence",
    "tokens": "extensions.tokens",
    "web": "extensions.web",
    # Single modules
    "certs": "cli.configure.certs",
    "collector": "base.gc_pause",
    "components.components": "extensions.components.components",
    "components.extension": "extensions.components.extension",
    "components.sockets": "extensions.components.sockets",
    "components.watching": "extensions.components.watching",
    "disruptions": "base.disruptions",
    "extension": "extensions.interface",
    "guests": "extensions.protocol_hooks",
    "marks": "base.key_marks",
    "messages.carrying": "messages.fallback_payloads",
    "messages.openings": "messages.session_messages",
    "messages.parts": "messages.splitting",
    "messages.unusual": "messages.fallback_reader",
    "metrics": "base.metrics",
    "observe.job_queues": "admin.job_queues",
    "observe.job_search": "admin.job_search",
    "observe.monitor": "admin.monitor",
    "observe.status.history": "admin.status_history",
    "problems": "base.problems",
    "routing.access.recall": "routing.access.revoked_messages",
    "routing.cluster_queries": "routing.queries.cluster_queries",
    "routing.config_check": "routing.queries.config_check",
    "routing.config_keys": "routing.queries.config_keys",
    "routing.decision": "routing.sessions.pending_decision",
    "routing.gaps": "routing.queries.gaps",
    "routing.inboxes.owned": "routing.inboxes.owned_inbox",
    "routing.job_reports": "routing.queries.job_reports",
    "routing.log_writer": "routing.proposals.log_writer",
    "routing.meta.events": "routing.meta.history_events",
    "routing.order.turns": "routing.order.early_events",
    "routing.proposal_window": "routing.proposals.proposal_window",
    "routing.reconciler": "routing.proposals.reconciler",
    "routing.rpc.holders": "routing.rpc.blocking_callees",
    "routing.runtime.marks": "routing.runtime.watermark",
    "routing.runtime.parts": "routing.runtime.life_cycle",
    "routing.runtime.rounds": "routing.runtime.serial_requests",
    "routing.sessions.session_state": "routing.sessions.migration_state",
    "routing.singletons": "routing.proposals.singletons",
    "routing.stall_tolerant_timer": "base.stall_tolerant_timer",
    "routing.storage.store_settings": "routing.storage_settings.store_settings",
    "routing.storage.stores": "routing.storage_settings.stores",
    "routing.tracer": "routing.tracing.tracer",
    "routing.traffic_meter": "routing.tracing.traffic_meter",
    "stages": "base.node_stages",
    "status": "base.status",
    # Modules that were also renamed inside a moved package. `from wampha.jobs import keeper` asks for such a name.
    "extensions.jobs.keeper": "extensions.jobs.adopted_jobs",
    "extensions.jobs.marks": "extensions.jobs.call_marks",
    "links.tenure": "links.split_clusters",
}


def current_name(name: str) -> str:
    """Return today's name of a module. Any other name is returned unchanged."""
    for former, current in _MOVES.items():
        prefix = f"wampha.{former}"
        if name == prefix or name.startswith(f"{prefix}."):
            name = f"wampha.{current}{name.removeprefix(prefix)}"
    return name


def forward(former: ModuleType) -> None:
    """Let the running import of a former name return today's module, instead of the empty module `former`."""
    module = import_module(current_name(former.__name__))
    # Another thread may already have `former`, and uses it when this import ends.
    vars(former)["__getattr__"] = partial(getattr, module)
    sys.modules[former.__name__] = module


class _FormerNames(Loader):
    """The finder and loader for former names."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        current = current_name(name)
        if current == name or (found := find_spec(current)) is None:
            return None
        spec = ModuleSpec(name, self, origin=found.origin)
        spec.submodule_search_locations = found.submodule_search_locations
        return spec

    def exec_module(self, module: ModuleType) -> None:
        forward(module)


FORMER_NAMES: Final = _FormerNames()
# This finder must be the first. Otherwise Python finds a module's file in its moved package, and runs it a second time.
sys.meta_path.insert(0, FORMER_NAMES)
