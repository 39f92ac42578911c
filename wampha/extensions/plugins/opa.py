"""Run a policy that `opa build -t wasm` has compiled. Its entry points are the functions, and `config` is its `data`.

The calls follow version 1.2 of OPA's interface ("WebAssembly" in OPA's documentation).
"""

from __future__ import annotations

import json
from typing import Any, Final

import msgspec
import wasmtime

from wampha.config.plugins import PluginSettings
from wampha.extensions.plugins.instance import Sandbox
from wampha.extensions.plugins.values import Log, PluginFailed, config_value

_results: Final = msgspec.json.Decoder(list[dict[str, msgspec.Raw]]).decode


def is_policy(module: wasmtime.Module) -> bool:
    return any(each.name == "opa_eval" for each in module.exports)


class Policy(Sandbox):
    """A running policy. Each call starts with the same memory."""

    def __init__(self, module: wasmtime.Module, settings: PluginSettings, log: Log) -> None:
        """Link the module and load its data. Raises PluginFailed."""
        super().__init__(settings, log)
        store = self._store
        with self._limited():
            exports: Any = wasmtime.Instance(store, module, list(map(self._link, module.imports))).exports(store)
            self._exports: Final = exports
            if builtins := self._table("builtins"):
                raise PluginFailed(f"the policy uses {', '.join(builtins)}, which OPA does not compile; avoid them")
            self.functions: Final = {name.replace("/", "."): at for name, at in self._table("entrypoints").items()}
            data = config_value(settings.config)
            at = exports["opa_malloc"](store, len(data))
            self._memory.write(store, data, at)
            self._data: Final = exports["opa_json_parse"](store, at, len(data))
            self._heap: Final = exports["opa_heap_ptr_get"](store)

    def call(self, function: str, data: bytes) -> bytes:
        """Evaluate an entry point with the input `data`. An undefined result is `false`. Raises PluginFailed."""
        store = self._store
        memory = self._memory
        end = self._heap + len(data)
        with self._limited():
            if (missing := end - memory.data_len(store)) > 0:
                memory.grow(store, (missing + 0xFFFF) >> 16)
            memory.write(store, data, self._heap)
            at = self._exports["opa_eval"](
                store, 0, self.functions[function], self._data, self._heap, len(data), end, 0
            )
            results = _results(self._string(at))
            return bytes(results[0]["result"]) if results else b"false"

    def _link(self, wanted: wasmtime.ImportType) -> Any:
        if isinstance(wanted.type, wasmtime.MemoryType):
            self._memory = wasmtime.Memory(self._store, wanted.type)
            return self._memory
        return self._host_function(wanted.type, _abort)

    def _table(self, name: str) -> dict[str, int]:
        at = self._exports["opa_json_dump"](self._store, self._exports[name](self._store))
        table: dict[str, int] = json.loads(self._string(at))
        return table

    def _string(self, at: int) -> bytes:
        text, end, _ = self._memory.read(self._store, at, at + self._settings.payload_bytes_max).partition(b"\0")
        if not end:
            raise PluginFailed("its answer is longer than `payload_bytes_max`")
        return bytes(text)


def _abort(*_: Any) -> None:
    raise PluginFailed("the policy has aborted, because two rules conflict or it needs more than `memory_bytes`")
