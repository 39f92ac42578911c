"""The calls that extensions get from their node, and their counters and summaries."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any, ClassVar

import pytest
from twisted.internet import defer
from twisted.logger import capturedLogs

from tests.support.core import Cluster
from tests.unit.node.workers.support import FIRST, SECOND, Process, total
from tests.unit.observe.readings import cluster, node
from wampha.base.metrics import Counters
from wampha.cli.operate.status import lines
from wampha.config import extensions as table
from wampha.config.extensions import EXTENSIONS, Entry
from wampha.errors import ConfigError
from wampha.extensions.interface import Extension
from wampha.node.extensions import Extensions
from wampha.observe.prometheus import counter_families


class Toy(Extension):
    """Records its calls. Its setting `toy` is its summary."""

    COUNTERS: ClassVar = {"toys_wound": "Toys that were wound up."}
    setting: str | None = None

    def prepare(self, settings: Any) -> Callable[[], None]:
        if settings.toy == "broken":
            raise ConfigError(["the toy is broken"])

        def apply() -> None:
            self.setting = settings.toy
            self.host.counters.add("toys_wound")  # its counters exist by now
            self._record(f"apply {settings.toy}")

        return apply

    def _record(self, call: str) -> Any:
        host: Any = self.host
        host.calls.append(call)
        return host.finished

    def start(self) -> None:
        self._record("start")

    def on_serving(self) -> None:
        self._record("serving")

    def on_fenced(self) -> None:
        self._record("fenced")

    def on_clustered(self) -> None:
        self._record("clustered")

    def drain(self) -> Any:
        return self._record("drain")

    def stop(self) -> Any:
        return self._record("stop")

    def summary(self) -> str | None:
        return self.setting

    def status(self) -> dict[str, Any]:
        return {"toy": self.setting}


@pytest.fixture(autouse=True)
def _only_the_toy(monkeypatch: pytest.MonkeyPatch) -> None:
    def has_toy(settings: Any) -> object:
        return settings.toy

    entries = {"toy": Entry(f"{__name__}:Toy", has_toy), "unused": Entry("no.such.module:Unused", lambda _: False)}
    monkeypatch.setattr(table, "EXTENSIONS", entries)


class Bench:
    def __init__(self, toy: str | None, counters: Counters | None = None) -> None:
        self.host: Any = SimpleNamespace(counters=counters or Counters(), calls=[], finished=defer.Deferred())
        self.calls: list[str] = self.host.calls
        self.extensions = Extensions(self.host)
        self.prepare(toy)()

    def prepare(self, toy: str | None) -> Callable[[], None]:
        settings: Any = SimpleNamespace(toy=toy)
        return self.extensions.prepare(settings)


def test_an_extension_hears_of_each_change_once_and_in_order() -> None:
    bench = Bench("red")
    extensions = bench.extensions
    for event in ("start", "on_serving", "on_serving", "on_clustered", "on_fenced", "on_serving"):
        getattr(extensions, event)()
    assert bench.calls == ["apply red", "start", "serving", "clustered", "fenced", "serving"]


def test_an_extension_starts_first_although_a_standalone_node_serves_at_once() -> None:
    bench = Bench("red")
    bench.extensions.on_serving()
    bench.extensions.start()
    assert bench.calls == ["apply red", "start", "serving"]


@pytest.mark.parametrize(("event", "calls"), [("start", ["start"]), ("on_serving", ["start", "serving"])])
def test_an_extension_that_a_reload_adds_catches_up(event: str, calls: list[str]) -> None:
    bench = Bench(None)
    getattr(bench.extensions, event)()
    bench.prepare("red")()
    bench.prepare("blue")()
    assert bench.calls == ["apply red", *calls, "apply blue"]


def test_a_reload_that_fails_or_is_not_applied_adds_nothing() -> None:
    bench = Bench(None)
    bench.prepare("red")
    with pytest.raises(ConfigError):
        bench.prepare("broken")
    bench.extensions.on_serving()
    assert (bench.calls, bench.extensions.status(), bench.host.counters.extra) == ([], {"extensions": {}}, {})


def test_an_extension_whose_section_is_removed_gets_the_settings_and_keeps_its_counters() -> None:
    bench = Bench("red")
    assert bench.extensions.status() == {"toy": "red", "extensions": {"toy": "red"}}
    bench.prepare(None)()
    assert bench.extensions.status() == {"toy": None, "extensions": {}}
    assert bench.host.counters["toys_wound"] == 2


@pytest.mark.parametrize("step", ["drain", "stop"])
def test_a_stopping_node_waits_for_its_extensions(step: str) -> None:
    bench = Bench("red")
    done = getattr(bench.extensions, step)()
    assert (bench.calls[-1], done.called) == (step, False)
    bench.host.finished.callback(None)
    assert done.called


@pytest.mark.parametrize("step", ["drain", "stop"])
@pytest.mark.logs_errors
@pytest.mark.parametrize("fault", [lambda: 1 / 0, lambda: defer.fail(ZeroDivisionError())], ids=["raises", "fails"])
def test_a_faulty_extension_keeps_neither_the_others_nor_the_node_from_stopping(
    monkeypatch: pytest.MonkeyPatch, step: str, fault: Callable[[], Any]
) -> None:
    monkeypatch.setattr(table, "EXTENSIONS", dict.fromkeys(("faulty", "sound"), table.EXTENSIONS["toy"]))
    bench, results = Bench("red"), list[Any]()
    monkeypatch.setattr(bench.extensions["faulty"], step, fault)
    with capturedLogs() as logs:
        getattr(bench.extensions, step)().addCallback(results.append)
    assert (bench.calls[-1], results) == (step, [])
    bench.host.finished.callback(None)
    assert results
    assert [(each["name"], each["log_failure"].type) for each in logs] == [("faulty", ZeroDivisionError)]


def test_a_draining_node_neither_serves_nor_applies_a_reload() -> None:
    bench = Bench("red")
    apply = bench.prepare("blue")
    bench.extensions.drain()
    apply()
    bench.extensions.on_serving()
    assert bench.calls == ["apply red", "drain"]


def test_the_metrics_have_the_sum_of_the_workers_counters() -> None:
    workers = Cluster(FIRST, SECOND)
    first, second = Process(workers[FIRST], 5.0), Process(workers[SECOND], 5.0)
    Bench("red", first.counters)
    Bench("red", second.counters).prepare("blue")()
    counters = total(workers, first).counters
    reading: Any = SimpleNamespace(counters=counters)
    assert counters["toys_wound"] == 3
    assert [(each.name, each.text, each.read(reading)) for each in counter_families(counters.extra)] == [
        ("wampha_toys_wound_total", "Toys that were wound up.", 3)
    ]


def test_the_status_command_groups_equal_summaries_and_escapes_them() -> None:
    toys = {"a": "red", "b": "blue\x1b[2J", "c": "red"}
    shown = lines(cluster(*(node(name, **Bench(toy).extensions.status()) for name, toy in toys.items())), None)
    blue, red = (line for line in shown if line.startswith("toy on "))
    assert red == "toy on a, c: red"
    assert blue.startswith("toy on b: blue") and "\x1b" not in blue


def test_the_table_skips_no_check() -> None:
    unchecked = [entry.load() for entry in EXTENSIONS.values() if not entry.has_check]
    assert [each for each in unchecked if each.check is not Extension.check] == []


def test_the_code_for_components_is_imported_before_the_event_loop_needs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    name = "wampha.extensions.components.components"
    monkeypatch.setattr(name, import_module(name))  # restores the package's attribute afterwards
    monkeypatch.delitem(sys.modules, name)
    unused: Any = None
    EXTENSIONS["components"].load()(unused).prepare(SimpleNamespace(components=()))
    assert name in sys.modules


_REFUSING_NODE = """
from twisted.scripts.twistd import run
from wampha.errors import ConfigError
from wampha.node.extensions import Extensions

def refuse(*_):
    raise ConfigError(["the toy is broken"])

Extensions.prepare = refuse
run()
"""


@pytest.mark.slow
def test_settings_that_an_extension_refuses_at_the_start_give_a_message_without_a_traceback(tmp_path: Path) -> None:
    config = tmp_path / "config.yaml"
    config.write_text(
        "realms: [{name: realm1, roles: [{name: user}]}]\n"
        "listeners: [{endpoint: 'unix:clients.sock', auth: {anonymous: {role: user}}}]\n"
    )
    command = [sys.executable, "-c", _REFUSING_NODE, "-n", "--pidfile=", "wampha", "-c", str(config)]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    output = ended.stdout + ended.stderr
    assert ended.returncode == 1
    assert "wampha cannot start: the toy is broken" in output and "Traceback" not in output
