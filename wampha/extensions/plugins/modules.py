"""Compile WebAssembly modules with wasmtime, once for each content. Never call this in the event loop."""

from __future__ import annotations

import re
from collections.abc import Collection
from concurrent.futures import Future
from functools import cache
from importlib.resources import files
from threading import Thread
from typing import Final

import wasmtime

from wampha.config.plugins import PluginSettings
from wampha.extensions.plugins.values import PluginFailed
from wampha.limits import KIB

COMPILE_S: Final = 60.0  # the largest modules of Go's compiler take about 10 s
LINKS_MAX: Final = 500  # imports and exports together; each new instance handles them in the event loop
_STACK_BYTES: Final = 512 * KIB
_NUMBER: Final = re.compile(r"^\d+: ")  # of a cause in wasmtime's messages


class Compiler:
    """The WebAssembly engine of a process, and the modules of the last configuration that was read."""

    def __init__(self) -> None:
        self._modules: Final[dict[str | None, Future[wasmtime.Module]]] = {}  # digest -> module
        config = wasmtime.Config()
        config.consume_fuel = True
        config.max_wasm_stack = _STACK_BYTES
        config.parallel_compilation = False  # the event loop needs a core
        config.memory_may_move = False  # instance.py keeps a view of a memory
        # Threads can sleep. The other features have memory that `memory_bytes` does not limit.
        config.wasm_threads = config.wasm_memory64 = config.wasm_exceptions = config.wasm_gc = config.gc_support = False
        self.engine: Final = wasmtime.Engine(config)
        self.kernel: Final = wasmtime.Module(self.engine, files(__package__).joinpath("kernel.wat").read_text())

    def module(self, settings: PluginSettings) -> wasmtime.Module:
        """Return the compiled module, or raise PluginFailed. Other threads run meanwhile."""
        future = self._modules.get(settings.sha256)
        if future is None:  # nothing can interrupt the compiler, so it gets a thread that we can abandon
            future = Future()
            Thread(target=self._compile, args=(settings.content, future), name="wampha_compiler", daemon=True).start()
            self._modules[settings.sha256] = future
        try:
            return future.result(COMPILE_S)
        except TimeoutError:
            raise PluginFailed(f"compiling took more than {COMPILE_S:g} s; build a smaller module") from None
        except wasmtime.WasmtimeError as error:
            raise PluginFailed(
                f"the module is invalid: {reason_of(error)}; build it again, as a core module for wasm32 without "
                "threads, exceptions and garbage collection"
            ) from None

    def _compile(self, content: bytes, future: Future[wasmtime.Module]) -> None:
        try:
            module = wasmtime.Module(self.engine, content)
            if len(module.imports) + len(module.exports) > LINKS_MAX:
                raise PluginFailed(f"the module has more than {LINKS_MAX} imports and exports; export fewer names")
            future.set_result(module)
        except Exception as error:  # raised again in the waiting thread
            future.set_exception(error)

    def keep_only(self, digests: Collection[str | None]) -> None:
        """Forget the other modules, unless they are still compiling. A running plug-in keeps its own."""
        for digest in [digest for digest, future in self._modules.items() if future.done() and digest not in digests]:
            del self._modules[digest]


@cache
def compiler() -> Compiler:
    """Return the process's compiler. The check of a configuration and the node share it, to compile only once."""
    return Compiler()


def reason_of(error: Exception) -> str:
    """Return the root cause in a message of wasmtime, which may have several lines and a backtrace."""
    return _NUMBER.sub("", str(error).strip().rpartition("Caused by:")[2].strip().rpartition("\n    ")[2].strip())
