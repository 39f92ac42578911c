"""A reload applies what it can, rejects invalid files, and reports the result."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
from twisted.internet.testing import MemoryReactorClock
from twisted.logger import capturedLogs

from tests.support.core import FakeClock, RecordedAudit
from wampha.base.metrics import Counters
from wampha.config.cluster import ClusterSettings
from wampha.config.load import ConfigFile, Loaded
from wampha.config.schema import Settings
from wampha.errors import ConfigError
from wampha.node.node import Node
from wampha.node.reload import NO_FILE, Reloader, ReloadResult
from wampha.observe.status.health import cluster_notes
from wampha.routing.runtime.work import NEW_RULES, SLICE_S, Work
from wampha.system.tls import CertificateError


def settings_of(level: str = "info", name: str = "a") -> Settings:
    return Settings.model_validate(
        {
            "node": {"name": name},
            "realms": [{"name": "realm1"}],
            "listeners": [{"endpoint": "tcp:8080"}],
            "log": {"level": level},
        }
    )


class ManualThreads:
    """A fake thread pool that runs a job when the test calls `work`."""

    def __init__(self) -> None:
        self.waiting: list[tuple[Callable[[], Any], Callable[[Any], None]]] = []
        self.full = False

    def run(self, work: Callable[[], Any], done: Callable[[Any], None]) -> bool:
        if not self.full:
            self.waiting.append((work, done))
        return not self.full

    def work(self) -> None:
        work, done = self.waiting.pop(0)
        done(work())


class Bench:
    """A `Reloader` whose file yields the settings or the error that the test chooses."""

    def __init__(self, settings: Settings | None = None, *, file: bool = True) -> None:
        self.settings = settings or settings_of()
        self.file: Loaded | Exception = Loaded(self.settings)
        self.threads = ManualThreads()
        self.counters = Counters()
        self.audit = RecordedAudit()
        self.steps: list[str] = []
        self.certificates = {"cluster.tls.key": b"1", "listeners[tcp:8080].tls.key": b"1"}
        self.renewed: dict[str, bytes] = {}
        self.error: CertificateError | None = None
        self.prepared = 0
        self.clock = FakeClock()
        self.work = Work(self.clock, None)  # type: ignore[arg-type]  # a reload needs no lease
        self.reloader = Reloader(
            work=self.work,
            file=SimpleNamespace(read=self._read, peek=self._read) if file else None,
            settings=self.settings,
            derive=lambda settings: settings,
            growth=SimpleNamespace(standalone=False, prepare=lambda _: lambda: None),
            parts=(self._first, self._second),
            certificates=SimpleNamespace(encryption=None, digests=self.certificates.copy),
            dry_run=None,
            threads=self.threads,
            counters=self.counters,
            audit=self.audit,
        )

    def _read(self) -> Loaded:
        if isinstance(self.file, Exception):
            raise self.file
        return self.file

    def _first(self, settings: Settings) -> Callable[[], None]:
        def use() -> None:
            self.steps.append(f"first {settings.log.level}")
            self.certificates.update(self.renewed)

        return use

    def _second(self, settings: Settings) -> Callable[[], None]:
        self.prepared += 1
        if self.error is not None:
            raise self.error

        def use() -> None:
            self.settings = settings

        return use

    def notes(self) -> dict[str, str]:
        status: Any = {"voters": [], "nodes": [{"name": "a", **self.reloader.status()}]}
        return {each["kind"]: each["message"] for each in cluster_notes(status)}

    def reload(self) -> tuple[ReloadResult, list[str]]:
        """Reload, and return the result and the log lines."""
        results: list[ReloadResult] = []
        with capturedLogs() as events:
            self.reloader.reload().addCallback(results.append)
            if self.threads.waiting:
                self.threads.work()
        (reloaded,) = results
        return reloaded, [event["log_format"].format(**event) for event in events]


def test_an_unchanged_file_changes_nothing_and_is_logged() -> None:
    bench = Bench()
    assert bench.reload() == (ReloadResult(), ["reloaded the configuration; changed: nothing"])
    assert bench.counters["config_reloads"] == 1


def test_parts_are_prepared_in_a_thread_and_applied_in_the_reactor() -> None:
    bench = Bench()
    bench.file = Loaded(settings_of("debug"))
    bench.reloader.reload()
    ((work, done),) = bench.threads.waiting
    read = work()
    assert (bench.prepared, bench.steps) == (1, [])
    done(read)
    assert (bench.prepared, bench.steps) == (1, ["first debug"])


def test_an_unexpected_error_does_not_break_later_reloads() -> None:
    bench = Bench()
    bench.file = MemoryError("no room")
    reloaded, _ = bench.reload()
    assert reloaded == ReloadResult(problems=("the configuration cannot be read: MemoryError: no room",))
    bench.file = Loaded(bench.settings)
    assert bench.reload()[0] == ReloadResult()


def test_changes_are_applied_and_listed() -> None:
    bench = Bench()
    bench.file = Loaded(settings_of("debug"), ("a.yaml:1:1: x: warning: hm",))
    reloaded, lines = bench.reload()
    assert reloaded == ReloadResult(changed=("log.level",), warnings=("a.yaml:1:1: x: warning: hm",))
    assert bench.settings == settings_of("debug")
    assert bench.steps == ["first debug"]
    assert lines == ["a.yaml:1:1: x: warning: hm", "reloaded the configuration; changed: log.level"]
    assert bench.audit == [("configuration_changed", {"changed": "log.level", "restart": ""})]


def test_a_changed_certificate_file_is_listed_by_its_setting() -> None:
    bench = Bench()
    bench.file = Loaded(settings_of("debug"))
    bench.renewed["cluster.tls.key"] = b"2"
    reloaded, _ = bench.reload()
    assert reloaded == ReloadResult(changed=("log.level", "cluster.tls.key (file content)"))
    assert bench.reload()[0] == ReloadResult()


def test_a_change_that_needs_a_restart_is_listed_each_time() -> None:
    bench = Bench()
    bench.file = Loaded(settings_of(name="b"))
    for _ in range(2):
        reloaded, lines = bench.reload()
        assert reloaded == ReloadResult(restart=("node.name",))
        assert lines == [
            "reloaded the configuration; changed: nothing",
            "these changes take effect only after a restart: node.name",
        ]
        assert bench.settings == settings_of()


def test_a_pending_restart_is_a_note_until_the_change_is_undone() -> None:
    bench = Bench()
    bench.file = Loaded(settings_of(name="b"))
    bench.reload()
    assert "not in effect: node.name; restart the node" in bench.notes()["restart_pending"]
    bench.file = Loaded(settings_of())
    bench.reload()
    assert not bench.notes()


def anonymous_as(role: str, port: int) -> Settings:
    """Return settings with one role, and one listener that gives it to every client."""
    realm = {"name": "realm1", "roles": [{"name": role}]}
    listener = {"endpoint": f"tcp:{port}", "auth": {"anonymous": {"role": role}}}
    return Settings.model_validate({"realms": [realm], "listeners": [listener]})


def test_the_status_omits_the_names_of_pending_entries() -> None:
    bench = Bench(anonymous_as("guest", 8080))
    bench.file = Loaded(anonymous_as("guest", 8081))
    bench.reload()
    assert bench.reloader.status()["restart_pending"] == ["listeners"]


def test_no_listener_is_left_with_a_role_that_is_gone() -> None:
    """A listener whose port changed keeps its old settings until a restart, so its role must remain too."""
    before = anonymous_as("guest", 8080)
    bench = Bench(before)
    bench.file = Loaded(anonymous_as("visitor", 8081))
    reloaded, lines = bench.reload()
    (problem,) = reloaded.problems
    assert problem.startswith(
        'listeners[tcp:8080].auth.anonymous.role: no realm has a role "guest"; the roles are: visitor'
    )
    assert "restart the node" in problem
    assert lines == ["reload failed, keeping the old configuration; problems: 1", problem]
    assert bench.settings is before
    bench.file = Loaded(anonymous_as("visitor", 8080))
    assert bench.reload()[0].done
    assert bench.settings == anonymous_as("visitor", 8080)


def test_an_invalid_file_changes_nothing_and_its_problems_are_logged() -> None:
    bench = Bench()
    bench.file = ConfigError(["a.yaml:3:1: realms: is missing", "a.yaml:9:2: log.levle: unknown key"])
    reloaded, lines = bench.reload()
    assert reloaded == ReloadResult(problems=("a.yaml:3:1: realms: is missing", "a.yaml:9:2: log.levle: unknown key"))
    assert not reloaded.done
    assert lines == ["reload failed, keeping the old configuration; problems: 2", *reloaded.problems]
    assert bench.steps == []
    assert (bench.counters["config_reloads"], bench.counters["config_reload_failures"]) == (0, 1)
    assert bench.audit == [("configuration_refused", {"problems": 2})]
    assert bench.reloader.file_rejected
    bench.file = Loaded(bench.settings)
    bench.reload()
    assert not bench.reloader.file_rejected


def test_nothing_changes_if_one_part_fails() -> None:
    bench = Bench()
    bench.file, bench.error = Loaded(settings_of("debug")), CertificateError("key", "a.key does not fit")
    reloaded, _ = bench.reload()
    assert reloaded.problems == ("a.key does not fit",)
    assert (bench.steps, bench.settings) == ([], settings_of())


def test_a_request_during_a_reload_gets_the_next_result() -> None:
    bench = Bench()
    results: list[tuple[int, ReloadResult]] = []
    bench.reloader.reload().addCallback(lambda reloaded: results.append((1, reloaded)))
    for number in (2, 3):
        bench.reloader.reload().addCallback(lambda reloaded, n=number: results.append((n, reloaded)))
    assert len(bench.threads.waiting) == 1
    bench.threads.work()
    assert results == [(1, ReloadResult())]
    bench.file = Loaded(settings_of("debug"))
    bench.threads.work()
    changed = ReloadResult(changed=("log.level",))
    assert results[1:] == [(2, changed), (3, changed)]
    assert not bench.threads.waiting


def test_without_a_file_there_is_nothing_to_read() -> None:
    reloaded, _ = Bench(file=False).reload()
    assert reloaded.problems == (NO_FILE,)


def test_a_busy_node_refuses_a_reload_and_accepts_a_retry() -> None:
    bench = Bench()
    bench.threads.full = True
    reloaded, _ = bench.reload()
    assert "try again" in reloaded.problems[0] and not reloaded.was_read
    bench.threads.full = False
    reloaded, _ = bench.reload()
    assert reloaded.done and reloaded.was_read


def test_the_result_converts_to_a_dict() -> None:
    assert ReloadResult(restart=("node.name",)).as_dict() == {
        "done": True,
        "changed": (),
        "restart": ("node.name",),
        "ignored": (),
        "problems": (),
        "warnings": (),
    }


def test_too_many_new_voters_are_reported_as_ignored() -> None:
    def with_voters(names: str) -> Settings:
        voters = [{"name": name, "address": f"{name}:8071"} for name in names]
        section = {"name": "demo", "listen": "tcp:8071", "advertise": "a:8071", "secret": "x" * 32, "voters": voters}
        return settings_of().model_copy(update={"cluster": ClusterSettings.model_validate(section)})

    bench = Bench(with_voters("abc"))
    bench.file = Loaded(with_voters("ade"))
    reloaded, lines = bench.reload()
    assert reloaded.done and reloaded.restart and reloaded.ignored == ("cluster.voters",)
    assert bench.settings == with_voters("abc")
    assert lines[0].startswith("cluster.voters: warning: the reload ignores the new value")
    assert "don't restart only this node, because all nodes share cluster.voters" in bench.notes()["restart_pending"]


@pytest.mark.limit("_NAMED_MAX")
def test_the_logged_list_of_changes_is_truncated() -> None:
    bench = Bench()
    data = settings_of().model_dump()
    data["realms"] = [{"name": f"realm{number}"} for number in range(60)]
    bench.file = Loaded(Settings.model_validate(data))
    reloaded, lines = bench.reload()
    assert len(reloaded.changed) == 59
    assert lines[-1].endswith("and 9 more")


def test_nodes_compare_the_settings_that_are_in_effect() -> None:
    """`compared` returns what a worker read last, which may have been rejected."""
    one, two = settings_of(), settings_of()
    two = two.model_copy(update={"realms": ()})
    read, late = [two], ManualThreads()
    node = Node(
        settings=one,
        reactor=MemoryReactorClock(),
        config_file=ConfigFile("a.yaml", lambda _: Loaded(one)),
        compared=lambda _: read[0],
    )
    assert repr(node) == "<Node a joining>"
    cast(Any, node)._threads.run = late.run
    before = node.router.configuration_check.status()
    read[0] = one
    node.reload()
    late.work()
    read[0] = two
    late.work()
    assert node.router.configuration_check.status() != before


def test_a_reload_reports_its_result_once_all_sessions_have_the_new_rules() -> None:
    bench, results = Bench(), list[ReloadResult]()
    bench.reloader.reload().addCallback(results.append)
    bench.work.begin(NEW_RULES, iter([SLICE_S] * 3))
    bench.threads.work()
    assert not results
    bench.clock.advance(1)
    assert results[0].done


@pytest.mark.parametrize("requests", [("dry_run", "reload"), ("reload", "dry_run")])
def test_a_reload_and_a_dry_run_read_the_file_in_turn(requests: tuple[str, str]) -> None:
    bench = Bench()
    bench.file = ConfigError(["invalid"])
    results = [getattr(bench.reloader, name)() for name in requests]
    for result in results:
        assert len(bench.threads.waiting) == 1
        bench.threads.work()
        assert result.called
