"""Shared test setup: select Twisted for txaio, configure hypothesis, and fail tests that log failures."""

from __future__ import annotations

import atexit
import fcntl
import gc
import os
import signal
import sys
import tempfile
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest
import txaio

txaio.use_twisted()

# Failed asserts show their values in these shared modules too, not only in test files.
pytest.register_assert_rewrite(
    *("tests.dropin", "tests.integration", "tests.model", "tests.unit"),
    *("tests.simulation.disk_scenes", "tests.simulation.mqtt_site", "tests.simulation.regions"),
)

from hypothesis import HealthCheck, is_hypothesis_test, settings  # noqa: E402 - txaio comes first
from twisted.logger import LogEvent, LogLevel, globalLogPublisher  # noqa: E402

from tests.support import huge_pages, schedule, seed_search, skips, tiers, tiny_blocks, tls_errors  # noqa: E402
from tests.support.cpu_time import CpuTime  # noqa: E402
from tests.support.early_failures import EarlyFailures  # noqa: E402
from tests.support.interrupts import Interrupts  # noqa: E402
from tests.support.time_limit import TimeLimit  # noqa: E402

# A shell ignores SIGINT for background jobs, and `nohup` ignores SIGHUP. Processes that the tests start would inherit
# that.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    signal.signal(signal.SIGHUP, signal.SIG_DFL)

tls_errors.isolate()

# Cache bytecode. Otherwise each run recompiles the tests, and each node and command recompiles wampha.
sys.dont_write_bytecode = False
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)

# Helm, podman and promtool are written in Go. They need less CPU time if they collect garbage less often.
os.environ.setdefault("GOGC", "400")

# With this variable, each start of Node.js parses all root certificates, which takes 0.1 s. The tests bring their own.
os.environ.pop("NODE_EXTRA_CA_CERTS", None)

# Nodes keep their decoy key in this directory. Tests must not touch the user's own key.
_STATE: Final = tempfile.TemporaryDirectory(prefix="wampha-state-")
atexit.register(_STATE.cleanup)
os.environ["XDG_STATE_HOME"] = _STATE.name

# On two shared cores, the duration of an example is meaningless. pyproject.toml sets a seed, so each run uses the same
# examples. In CI, hypothesis would otherwise derandomize by itself and warn about the unused seed.
settings.register_profile(
    "here", deadline=None, derandomize=False, print_blob=True, suppress_health_check=[HealthCheck.too_slow]
)
settings.load_profile("here")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier", type=int, choices=tiers.TIERS, action="append", help="run this tier of tests; may be repeated"
    )
    parser.addoption(
        "--three-nodes", action="store_true", help="run only the tests that use `deploy`, on three nodes with workers"
    )
    parser.addoption("--tiny-blocks", action="store_true", help="let simulated nodes pack after a few stored events")
    parser.addoption("--skipped", type=Path, metavar="FILE", help="append the skipped tests and the reasons to FILE")


def pytest_configure(config: pytest.Config) -> None:
    """Register our plugins, and let workers that run under `nice` yield to all other processes."""
    config.pluginmanager.register(TimeLimit(config))
    config.pluginmanager.register(Interrupts(config))
    config.pluginmanager.register(tiers.Tiers(config))
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(EarlyFailures(config))
    if config.option.tiny_blocks:
        tiny_blocks.use_tiny_blocks(pytest.MonkeyPatch())
    config.pluginmanager.register(seed_search.OutdatedSeeds())
    if huge_pages.MAPS.exists():
        config.pluginmanager.register(huge_pages.HugePages())
    if config.option.skipped and not hasattr(config, "workerinput"):
        config.pluginmanager.register(skips.Record(config.option.skipped))
    if not skips.has_javascript():
        config.pluginmanager.register(skips.WithoutJavaScript())
        config.addinivalue_line("filterwarnings", "ignore::ResourceWarning")  # it stops a test before its clean-up
    if config.option.durations is not None:
        config.pluginmanager.register(CpuTime())
    if hasattr(config, "workerinput") and os.nice(0) > 0:
        # Linux divides CPU time among sessions first, and applies `nice` only within each. Nodes have their own
        # session.
        os.setsid()
        with suppress(OSError):
            Path("/proc/self/autogroup").write_text(str(os.nice(0)))


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Apply `--three-nodes`, and put the files that take longest first."""
    if config.getoption("--three-nodes"):
        items[:] = [item for item in items if "deploy" in getattr(item, "fixturenames", ())]
    items.sort(key=lambda item: schedule.place(item.nodeid))


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> schedule.Lanes | None:
    return schedule.Lanes(config, log) if config.option.dist == "loadfile" else None


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Pause the garbage collector while pytest imports the tests, then exempt their 400,000 long-lived objects."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Import a test file in one process at a time. The first one compiles it, and the others find the bytecode."""
    if not isinstance(collector, pytest.Module):
        return (yield)
    with collector.path.open("rb") as file:
        with suppress(OSError):  # some file systems have no locks
            fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> object:
    """Run a Hypothesis test directly. pytest-twisted would pass each of its examples through the reactor."""
    if not is_hypothesis_test(pyfuncitem.obj):
        return None
    plugins = pyfuncitem.config.pluginmanager
    call = plugins.subset_hook_caller("pytest_pyfunc_call", [sys.modules[__name__], plugins.get_plugin("twisted")])
    return _on_a_large_stack(lambda: call(pyfuncitem=pyfuncitem))


def _on_a_large_stack(call: Callable[[], object]) -> object:
    """Run `call` in one large block of CPython's frame stack.

    CPython maps and unmaps memory whenever calls cross the end of a 16 KiB block, as Hypothesis's recursion often does.
    A frame of just over 256 KiB gets a block of 512 KiB, and the frames that follow use the rest.
    """
    return call()


_on_a_large_stack.__code__ = _on_a_large_stack.__code__.replace(co_stacksize=1 << 15)


@pytest.fixture(autouse=True)
def no_failure_in_the_log(request: pytest.FixtureRequest) -> Iterator[None]:
    """Fail the test if a failure or a critical event reached the log, unless it is marked `logs_errors`."""
    seen: list[LogEvent] = []

    def observe(event: LogEvent) -> None:
        if event.get("log_failure") is not None or event.get("log_level") is LogLevel.critical:
            seen.append(event)

    globalLogPublisher.addObserver(observe)
    yield
    globalLogPublisher.removeObserver(observe)
    if seen and request.node.get_closest_marker("logs_errors") is None:
        pytest.fail("the log has failures:\n" + "\n".join(map(_shown, seen)))


def _shown(event: dict[str, Any]) -> str:
    failure = event.get("log_failure")
    return failure.getTraceback() if failure is not None else str(event.get("log_format"))
