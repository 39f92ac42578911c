"""A loaded plug-in: its module, and an instance that is replaced after each failure."""

from __future__ import annotations

from typing import Final

from wampha.auth.steps import ProcedureResult
from wampha.config.plugins import PluginSettings
from wampha.extensions.plugins.instance import Instance
from wampha.extensions.plugins.modules import compiler
from wampha.extensions.plugins.opa import Policy, is_policy
from wampha.extensions.plugins.values import Log, PluginFailed, result_of
from wampha.limits import Limits


class Plugin:
    def __init__(self, settings: PluginSettings, log: Log) -> None:
        """Compile and start the module, which is slow. Raises PluginFailed."""
        self.settings: Final = settings
        self._log: Final = log
        self._module: Final = compiler().module(settings)
        self._kind: Final = Policy if is_policy(self._module) else Instance
        try:
            instance = self._start()
        except PluginFailed as failed:
            raise PluginFailed(f"the module cannot start: {failed}") from None
        self._instance: Instance | Policy | None = instance
        self.functions: Final = tuple(instance.functions)

    def _start(self) -> Instance | Policy:
        return self._kind(self._module, self.settings, self._log)

    @property
    def fuel_used(self) -> int:
        """The fuel that the last call has used, or 0 after a failure."""
        return 0 if self._instance is None else self._instance.fuel_used

    def call(
        self, function: str, data: bytes, limits: Limits, *, checks_payload: bool
    ) -> tuple[bytes, ProcedureResult]:
        """Call a function with JSON as input. Return its output and the meaning of that, or raise PluginFailed."""
        instance = self._instance or self._start()
        self._instance = None  # after a failure, its memory is not trusted
        output = instance.call(function, data)
        result = result_of(output, limits, checks_payload=checks_payload)
        self._instance = instance
        return output, result
