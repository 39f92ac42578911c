"""Unmodified Buildbot, set up as the manual says: each of its two masters has an observer on its own host."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any, Final

import yaml

from tests.chaos.namespaces import Host
from tests.chaos.nodes import HostNode
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support.manual import blocks
from tests.support.nodes import START_S, eventually, spawn
from tests.support.releases import LAST, ROOT, reported_version, unpacked

OBSERVERS: Final = "de"  # buildbot_master.cfg has the same names and ports
_GUIDE: Final = "docs/migrate/high-availability.md"
_PROGRAMS: Final = ROOT / ".venv-buildbot" / "bin"
_SUCCESS: Final = 0
_WAIT_S: Final = 120


@contextmanager
def _postgresql(host: Host, log_path: Path) -> Iterator[str]:
    """Run the database that the masters share, and yield its URL. PostgreSQL refuses to run as root."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb")).parent
    with tempfile.TemporaryDirectory() as data, log_path.open("wb") as log:
        shutil.chown(data, "postgres")
        options: dict[str, Any] = {"user": "postgres", "cwd": data, "stdout": log, "stderr": log}
        subprocess.run(
            [programs / "initdb", "--no-sync", "--no-locale", "--encoding=UTF8", data], check=True, **options
        )
        Path(data, "pg_hba.conf").write_text("host all all samenet trust\n")
        with host.inside():
            server = subprocess.Popen(
                [programs / "postgres", "-F", "-D", data, "-k", data, "-h", host.address], **options
            )
        try:
            eventually(lambda: "ready to accept" in log_path.read_text(), START_S, "PostgreSQL", log_path.read_text)
            yield f"postgresql+psycopg2://postgres@{host.address}/postgres"
        finally:
            server.send_signal(signal.SIGINT)
            server.wait(START_S)


class Master:
    """A master and its two workers, on the host of an observer."""

    def __init__(self, observer: HostNode, directory: Path) -> None:
        self.name: Final = observer.name
        self._host: Final = observer.host
        self._directory: Final = directory / f"buildbot-{self.name}"

    def start(self, database: str, stack: ExitStack) -> None:
        """Create and start the three programs. They end with `stack`."""
        self._directory.mkdir()
        self._run("buildbot", "create-master", "--no-logrotate", "--db", database, "master")
        settings = Path(__file__).with_name("buildbot_master.cfg").read_text() + "".join(blocks(_GUIDE, "python"))
        (self._directory / "master" / "master.cfg").write_text(f'{settings}c["db"] = {{"db_url": "{database}"}}\n')
        self._serve("buildbot", "master", stack)
        self._wait_for_log("BuildMaster is running")
        for worker in (f"{self.name}1", f"{self.name}2"):
            self._run("buildbot-worker", "create-worker", worker, "127.0.0.1:9989", worker, "password")
            self._serve("buildbot-worker", worker, stack)
            self._wait_for_log(f"Worker {worker} attached to build-{self.name}")

    def log(self) -> str:
        return "".join(path.read_text() for path in self._directory.rglob("*.log"))

    def force(self, builder: str) -> int:
        """Request a build, and return the id of its build set."""
        (found,) = self.ask(f"builders/{builder}")["builders"]
        call = {"jsonrpc": "2.0", "id": 1, "method": "force", "params": {"builderid": str(found["builderid"])}}
        return int(self.ask("forceschedulers/force", json.dumps(call))["result"][0])

    def ask(self, path: str, body: str | None = None) -> Any:
        """Send a request to the master's REST API.

        Buildbot writes the answer to a GET from a thread, which Twisted does not support. So parts of it can get lost,
        and this asks once more. Such a request reads only the database, and never reaches the router.
        """
        if body is None:
            with suppress(TimeoutError, HTTPException):
                return self._request(path, None)
        return self._request(path, body)

    def _request(self, path: str, body: str | None) -> Any:
        assert "disconnected from wamp server" not in self.log(), f"the master on {self.name} has lost its session"
        with self._host.inside(), closing(HTTPConnection("127.0.0.1", 8010, timeout=START_S)) as connection:
            connection.request("POST" if body else "GET", f"/api/v2/{path}", body, {"Content-Type": "application/json"})
            return json.load(connection.getresponse())

    def _spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        with self._host.inside(), (self._directory / "output.log").open("ab") as log:
            return spawn([str(_PROGRAMS / program), *arguments], self._directory, log)

    def _run(self, program: str, *arguments: str) -> None:
        assert self._spawn(program, *arguments).wait(_WAIT_S) == 0, self.log()

    def _serve(self, program: str, directory: str, stack: ExitStack) -> None:
        process = stack.enter_context(self._spawn(program, "start", "--nodaemon", directory))
        stack.callback(process.kill)

    def _wait_for_log(self, words: str) -> None:
        eventually(lambda: words in self.log(), _WAIT_S, words, self.log, poll_s=0.5)


class Buildbot(Feature):
    """Two builds run when a fault begins, and two more are requested during it. Each must succeed at its first attempt.

    The voters start with the last release, and return from a fault with the current code. The first observer keeps
    the last release, and the second has the current code.
    """

    def prepare(self, cluster: FeatureCluster) -> None:
        shown = yaml.safe_load(*blocks(_GUIDE, "yaml"))
        for node in cluster:
            node.settings["realms"] += shown["realms"]
            node.settings["listeners"] = shown["listeners"]
            cluster.use_tls(node)
        release = unpacked(LAST, cluster.folder / "release")
        for name in (*cluster.voters, OBSERVERS[0]):
            cluster[name].environment["PYTHONPATH"] = str(release)
        self._masters = [Master(cluster[name], cluster.folder) for name in OBSERVERS]

    def attend(self, stage: Stage) -> Iterator[None]:
        with ExitStack() as stack:
            database = stack.enter_context(_postgresql(stage.cluster.clients, stage.cluster.folder / "postgresql.log"))
            for master in self._masters:
                master.start(database, stack)
            yield

    def watch(self, trial: Trial) -> Watching:
        is_upgrade = bool(trial.node.environment.pop("PYTHONPATH", None))
        assert _runs_last_release(trial.node) == is_upgrade
        earlier = len(self._builds())
        requests = self._force_builds()
        eventually(lambda: len(self._builds()) >= earlier + len(requests), _WAIT_S, "the builds start", poll_s=0.3)
        yield Phase.BROKEN
        requests += self._force_builds()
        trial.total("requested builds", len(requests))
        yield Phase.HEALED
        assert not _runs_last_release(trial.node)
        eventually(self._is_idle, _WAIT_S, "the builds end", poll_s=1.0)
        builds = self._builds()[earlier:]
        assert [build["results"] for build in builds] == [_SUCCESS] * 2 * len(requests), builds
        trial.total("successful builds, each with its check on the other master", len(builds) // 2)
        trial.most("longest build", max(build["complete_at"] - build["started_at"] for build in builds), "s")

    def _force_builds(self) -> list[int]:
        """Let each master request a build that only the other one's workers can run."""
        first, second = self._masters
        return [first.force(f"build-{second.name}"), second.force(f"build-{first.name}")]

    def _builds(self) -> list[dict[str, Any]]:
        return list(self._masters[0].ask("builds?order=buildid")["builds"])

    def _is_idle(self) -> bool:
        pending = [master.ask("buildsets?complete=false")["buildsets"] for master in self._masters]
        return not any(pending) and all(build["complete"] for build in self._builds())


def _runs_last_release(node: HostNode) -> bool:
    with node.session() as session:
        return bool(session.welcome["agent"].endswith(reported_version(LAST)))
