"""Run a module that uses Extism's interface, with limited fuel, memory and host calls.

The module gets no file, connection or timer. Never link wasmtime's own WASI: it can sleep, and no limit ends that.
"""

from __future__ import annotations

import os
import struct
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

import wasmtime
from wasmtime import Caller, FuncType, Memory, TrapCode

from wampha.config.plugins import BUILT_IN, PluginSettings
from wampha.extensions.plugins.modules import compiler, reason_of
from wampha.extensions.plugins.values import PLUGIN_TEXT_MAX, Log, PluginFailed, config_value, printable

HOST_CALLS_MAX: Final = 200  # in one call of a plug-in; they run in Python, which fuel does not count
LOG_LINES_MAX: Final = 10  # in one call; further lines are dropped
TABLE_ELEMENTS_MAX: Final = 100_000  # in each of at most four tables
_RANDOM_BYTES_MAX: Final = 4096
_SCHEMAS_FUEL: Final = 20_000_000  # added for the built-in module's start, which reads about four models per million
_EXTISM: Final = "extism:host/env"
_WASI: Final = "wasi_snapshot_preview1"
# WASI's error numbers
_BAD_DESCRIPTOR: Final = 8
_NOT_SUPPORTED: Final = 52
_LEVELS: Final = {"log_trace": "debug", **{f"log_{level}": level for level in ("debug", "info", "warn", "error")}}
_CELLS: Final = struct.Struct("<7Q")  # the six cells that kernel.wat lists, then the length of the input block
_ADDRESS: Final = 0xFFFFFFFF  # wasmtime passes addresses as signed numbers


class _Stop(Exception):
    """Ends a call from inside a host function. It has no text, since wasmtime may raise it in another thread's call."""


class Sandbox:
    """The limits of one instance of a module. After PluginFailed, its memory is gone and it must not be used again."""

    def __init__(self, settings: PluginSettings, log: Log) -> None:
        self._settings: Final = settings
        self._host: Final = _HostFunctions(settings, log)
        self._store: Final = wasmtime.Store(compiler().engine)
        self._store.set_limits(settings.memory_bytes, TABLE_ELEMENTS_MAX, instances=2, tables=4, memories=2)

    @property
    def fuel_used(self) -> int:
        """The fuel that the last call has used."""
        return self._settings.fuel - self._store.get_fuel()

    @contextmanager
    def _limited(self, added_fuel: int = 0) -> Iterator[None]:
        """Renew the fuel and the host calls for a `with` block, and turn any exception in it into PluginFailed."""
        self._host.calls = self._host.lines = 0
        try:
            self._store.set_fuel(self._settings.fuel + added_fuel)
            yield
        except Exception as error:  # a module's own import types can cause any exception
            reason = self._host.failure or self._reason(error)
            self._store.close()
            raise PluginFailed(reason) from None

    def _reason(self, error: Exception) -> str:
        code = error.trap_code if isinstance(error, wasmtime.Trap) else None
        if code is TrapCode.OUT_OF_FUEL:
            return f"it needs more than {self._settings.fuel} instructions (`fuel`)"
        if code is TrapCode.UNREACHABLE:
            return "it trapped: it has panicked, needs more than `memory_bytes`, or uses variables or HTTP"
        if code is not None:
            return f"it trapped: {code.name.lower().replace('_', ' ')}"
        if isinstance(error, PluginFailed):
            return str(error)
        reason = reason_of(error)
        return f"{reason} (`memory_bytes`)" if "memory" in reason else reason

    def _host_function(self, kind: Any, function: Callable[..., Any]) -> wasmtime.Func:
        return wasmtime.Func(self._store, kind, partial(self._host.counted, function), access_caller=True)


class Instance(Sandbox):
    """A running module. Its memory lasts from call to call."""

    def __init__(self, module: wasmtime.Module, settings: PluginSettings, log: Log) -> None:
        """Link and start the module. Raises PluginFailed."""
        super().__init__(settings, log)
        store = self._store
        host = self._host
        with self._limited(_SCHEMAS_FUEL if settings.module.startswith(BUILT_IN) else 0):
            host.kernel = wasmtime.Instance(store, compiler().kernel, []).exports(store)
            self._view = self._blocks(0)
            self._write_input(b"")
            exports = wasmtime.Instance(store, module, [self._link(each) for each in module.imports]).exports(store)
            self.functions: Final[dict[str, Any]] = {
                each.name: exports[each.name] for each in module.exports if _is_callable(each)
            }
            start: Any = exports.get("_initialize") or exports.get("__wasm_call_ctors")
            self._read_output(start and start(store))

    def call(self, function: str, data: bytes) -> bytes:
        """Call one of `functions` with the input `data`, and return its output. Raises PluginFailed."""
        with self._limited():
            self._write_input(data)
            return self._read_output(self.functions[function](self._store))

    def _reason(self, error: Exception) -> str:
        """Prefer the module's own error to the trap that follows it, as after a panic."""
        if isinstance(error, wasmtime.Trap) and self._host.kernel is not None:
            *_, at, _ = _CELLS.unpack_from(self._view)
            if text := self._host.text(self._store, at):
                return text
        return super()._reason(error)

    def _link(self, wanted: wasmtime.ImportType) -> Any:
        host = self._host
        name = wanted.name or ""
        if wanted.module == _EXTISM and name != "memory" and name in host.kernel:
            return host.kernel[name]
        if isinstance(wanted.type, FuncType) and (function := host.find(wanted.module, name)):
            return self._host_function(wanted.type, function)
        source = "Math.random()" if name == "seed" else "that"  # AssemblyScript's name for the import
        remedy = "call the template's log() instead" if name.startswith("console.") else f"build it without {source}"
        raise PluginFailed(f"it imports {wanted.module} {name}, which Wampha does not offer; {remedy}")

    def _blocks(self, size: int) -> memoryview:
        """Return the kernel's memory, after growing it to at least `size` bytes."""
        memory = self._host.kernel["memory"]
        if (missing := size - memory.data_len(self._store)) > 0:
            memory.grow(self._store, (missing + 0xFFFF) >> 16)
        return memoryview(memory.get_buffer_ptr(self._store)).cast("B")

    def _write_input(self, data: bytes) -> None:
        length = len(data)
        end = _CELLS.size + len(data)
        if end + 8 > len(self._view):
            self._view = self._blocks(end + 8)
        self._view[:end] = _CELLS.pack((end + 7) & -8, _CELLS.size, length, 0, 0, 0, length) + data

    def _read_output(self, status: int | None) -> bytes:
        end, _, _, at, length, error, _ = _CELLS.unpack_from(self._view)
        if error or status:
            raise PluginFailed(self._host.text(self._store, error) or f"it returned {status} instead of 0")
        if end > len(self._view):
            self._view = self._blocks(0)
        if length > self._settings.payload_bytes_max:
            raise PluginFailed(f"its answer has {length} bytes, more than `payload_bytes_max`")
        if not at + length <= end <= len(self._view):
            raise PluginFailed("its answer lies outside the memory that it has allocated")
        output = bytes(self._view[at : at + length])
        self._view[:end] = bytes(end)  # otherwise an unfilled block would show this client's data to the next
        return output


def _is_callable(export: wasmtime.ExportType) -> bool:
    kind = export.type
    if export.name.startswith("_") or not isinstance(kind, FuncType):
        return False
    return not kind.params and [str(each) for each in kind.results] in ([], ["i32"])


class _HostFunctions:
    """The imports that run in Python. They must not refer to the store: wasmtime keeps them until that is freed."""

    def __init__(self, settings: PluginSettings, log: Log) -> None:
        self._config: Final = {key.encode(): config_value(value) for key, value in settings.config.items()}
        self._key_bytes_max: Final = max(map(len, self._config), default=0)
        self._log: Final = log
        self.kernel: Any = None  # the exports of kernel.wat
        self.calls = self.lines = 0
        self.failure = ""

    def find(self, module: str, name: str) -> Callable[..., Any] | None:
        if module == _WASI:
            return self._write if name == "fd_write" else partial(_wasi, name)
        if module == _EXTISM and name in _LEVELS:
            return lambda caller, at: self.log(_LEVELS[name], self.text(caller, at))
        return {(_EXTISM, "config_get"): self._config_get, ("env", "abort"): _abort}.get((module, name))  # type: ignore[return-value]  # they have different parameters

    def counted(self, function: Callable[..., Any], caller: Caller, *args: int) -> Any:
        self.calls += 1
        try:
            if self.calls > HOST_CALLS_MAX:
                raise PluginFailed(f"it has called the log, its `config` or WASI more than {HOST_CALLS_MAX} times")
            return function(caller, *args)
        except Exception as error:  # such as an address outside the memory
            self.failure = str(error) if isinstance(error, PluginFailed) else f"a host call failed: {reason_of(error)}"
            raise _Stop from None

    def log(self, level: str, text: str) -> None:
        self.lines += 1
        if text and self.lines <= LOG_LINES_MAX:
            self._log(level, printable(text))

    def text(self, store: Any, at: int) -> str:
        return self._block(store, at, PLUGIN_TEXT_MAX).decode(errors="replace")

    def _block(self, store: Any, at: int, bytes_max: int) -> bytes:
        memory = self.kernel["memory"]
        length = int.from_bytes(memory.read(store, at - 8, at), "little") if at >= 8 else 0
        return bytes(memory.read(store, at, at + min(length, bytes_max)))

    def _config_get(self, caller: Caller, key: int) -> int:
        value = self._config.get(self._block(caller, key, self._key_bytes_max + 1))
        if not value:
            return 0
        at: int = self.kernel["alloc"](caller, len(value))
        self.kernel["memory"].write(caller, value, at)
        return at

    def _write(self, caller: Caller, descriptor: int, pieces: int, count: int, written: int) -> int:
        """Log a write to standard output or standard error. WASI allows writing fewer pieces than given."""
        if descriptor not in (1, 2):
            return _BAD_DESCRIPTOR
        spans = list(struct.iter_unpack("<II", _read(caller, pieces, 8 * min(count & _ADDRESS, 4))))
        text = b"".join(_read(caller, at, min(length, PLUGIN_TEXT_MAX)) for at, length in spans)
        self.log("info", text.decode(errors="replace").strip())
        _store(caller, written, sum(length for _, length in spans).to_bytes(4, "little"))
        return 0


def _memory(caller: Caller) -> Memory:
    memory = caller.get("memory")
    if not isinstance(memory, Memory):
        raise PluginFailed('it exports no "memory"')
    return memory


def _read(caller: Caller, at: int, length: int) -> bytes:
    return bytes(_memory(caller).read(caller, at & _ADDRESS, (at & _ADDRESS) + length))


def _store(caller: Caller, at: int, data: bytes) -> None:
    _memory(caller).write(caller, data, at & _ADDRESS)


def _abort(caller: Caller, message: int, _: int, line: int, column: int) -> None:
    """End the call for AssemblyScript's `abort`. Its strings are UTF-16, and follow their length."""
    length = int.from_bytes(_read(caller, message - 4, 4), "little") if message else 0
    text = _read(caller, message, min(length, PLUGIN_TEXT_MAX)).decode("utf-16-le", errors="replace")
    raise PluginFailed(f"it aborted in line {line}:{column}: {text}")


def _wasi(name: str, caller: Caller, *args: int) -> int:
    """Answer as a system that has a clock and random numbers, but no files, arguments or variables."""
    if name == "clock_time_get":
        _store(caller, args[2], time.time_ns().to_bytes(8, "little"))
    elif name == "random_get" and 0 <= args[1] <= _RANDOM_BYTES_MAX:
        _store(caller, args[0], os.urandom(args[1]))
    elif name in ("args_sizes_get", "environ_sizes_get"):
        for at in args[:2]:
            _store(caller, at, bytes(4))
    elif name == "proc_exit":
        raise PluginFailed(f"it exited with status {args[0]}")
    elif name not in ("args_get", "environ_get", "sched_yield"):
        return _BAD_DESCRIPTOR if name.startswith("fd_") else _NOT_SUPPORTED
    return 0
