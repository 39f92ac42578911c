"""Log the *cuts*: deletions of stored data by a changed setting, as opposed to a store's ordinary turnover."""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final

from wampha.routing.ports import Ports
from wampha.routing.runtime.life_cycle import Part

_INTERVAL_S: Final = 10.0  # between two records for one setting
_NAMED_REALMS: Final = 5  # per record; one template's setting may cut thousands


class CutLog(Part):
    """Writes the cuts that `Counters.add_cut` has collected to the audit log."""

    def __init__(self, ports: Ports) -> None:
        self._ports: Final = ports
        self._log_at = 0.0

    def ticked(self) -> None:
        if self._ports.ledger.tables.kept.cuts:
            self._count_applied()
        if self._ports.counters.unlogged_cuts and self._ports.clock.now() >= self._log_at:
            self._log()

    def stop(self) -> None:
        self._count_applied()
        self._log()

    def _count_applied(self) -> None:
        """Count the cuts that log entries have made. All nodes apply those, so only the leader counts them."""
        ledger = self._ports.ledger
        cuts = ledger.tables.kept.take_cuts()
        if ledger.tables.leader in ("", ledger.incarnation.name):
            for cut, count in cuts.items():
                self._ports.counters.add_cut(cut, count)

    def _log(self) -> None:
        self._log_at = self._ports.clock.now() + _INTERVAL_S
        unlogged = self._ports.counters.unlogged_cuts
        by_setting = defaultdict[tuple[str, str], Counter[str]](Counter)
        for cut, count in unlogged.items():
            by_setting[cut.store, cut.setting][cut.realm] = count
        unlogged.clear()
        for (store, setting), realms in by_setting.items():
            most = dict(realms.most_common(_NAMED_REALMS))
            fields = {"store": store, "setting": setting, "count": realms.total(), "realms": len(realms), "most": most}
            self._ports.audit.record("deleted_by_setting", fields)
