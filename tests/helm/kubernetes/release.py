"""Run Helm and kubectl for one release, in a namespace of its own that enforces Pod Security `restricted`."""

from __future__ import annotations

import json
import os
import re
import secrets
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest

from tests.helm.charts import CHART, GUIDE, OPEN, RELEASE
from tests.support.nodes import error_lines, eventually
from tests.support.wampclient import ConnectionEndedError, Session

SCRIPTS: Final = Path(__file__).with_name("cluster")
CONTEXT: Final = os.environ.get("KUBE_CONTEXT", "")  # empty in the tests' own cluster
IMAGE: Final = os.environ.get("KUBE_IMAGE", "")
MANUAL: Final = (CHART / "README.md").read_text() + GUIDE.read_text()
FULL: Final = f"{RELEASE}-wampha"
VOTERS: Final = tuple(f"{FULL}-{ordinal}" for ordinal in range(3))
WAIT_S: Final = 300
ANONYMOUS: Final = {"anonymous": {"role": "anonymous"}}

own_cluster_only: Final = pytest.mark.skipif(
    bool(CONTEXT), reason="it needs the machines or volumes of the own cluster"
)


def image(suffix: str = "") -> dict[str, Any]:
    repository, tag = f"{IMAGE}{suffix}".rsplit(":", 1)
    return {"image": {"repository": repository, "tag": tag}}


def realm(*uris: str, **settings: Any) -> dict[str, Any]:
    """Return the settings of realm1, whose role may do everything with `uris`."""
    allow = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
    role = {"name": "anonymous", "permissions": [{"uri": uri, "allow": allow} for uri in uris]}
    return {"name": "realm1", "roles": [role], **settings}


class Release:
    """The chart's release. Its Service has node ports, which clients reach at the machines' addresses."""

    def __init__(self, directory: Path) -> None:
        self.namespace: Final = f"wampha-test-{secrets.token_hex(4)}"
        self.directory: Final = directory
        self._began: Final = time.monotonic()
        # The long election timeout suits a machine that runs the whole cluster on two cores.
        config = {"cluster": {"election_timeout_s": 2}, "node": {"drain": {"spread_s": 2}}}
        base = {**image(), "service": {"type": "NodePort"}, "minReadySeconds": 2, "preStopSeconds": 3, "config": config}
        (directory / "base.json").write_text(json.dumps({**base, **OPEN}))

    def report(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:6.0f} s  {text}", flush=True)

    # ---- commands

    def _in_namespace(self, program: str) -> list[str]:
        option = "--context" if program == "kubectl" else "--kube-context"
        return [program, "--namespace", self.namespace, *([option, CONTEXT] if CONTEXT else [])]

    def shell(self, script: str) -> None:
        """Run a script with `kubectl`, `helm` and `wampha` in the test's directory."""
        for program in ("kubectl", "helm"):
            script = f'{program}() {{ command {shlex.join(self._in_namespace(program))} "$@"; }}\n{script}'
        environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        subprocess.run(["sh", "-ec", script], cwd=self.directory, env=environment, timeout=WAIT_S, check=True)

    def run(self, program: str, *arguments: str | Path, given: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        command = [*self._in_namespace(program), *arguments]
        return subprocess.run(command, input=given, capture_output=True, timeout=2 * WAIT_S, check=False)

    def output(self, program: str, *arguments: str | Path, given: bytes = b"") -> bytes:
        ran = self.run(program, *arguments, given=given)
        assert ran.returncode == 0, f"{ran.args}:\n{ran.stdout.decode()}{ran.stderr.decode()}"
        return ran.stdout

    def kubectl(self, *arguments: str | Path, given: bytes = b"") -> str:
        return self.output("kubectl", *arguments, given=given).decode()

    def get(self, *arguments: str) -> Any:
        return json.loads(self.kubectl("get", *arguments, "--output=json"))

    def documented(self, words: str, given: bytes = b"", /, **names: str) -> bytes:
        """Run the first kubectl command in the chart's manual that contains `words`, with `names` replaced."""
        line = next(each for each in re.findall(r"^\$ kubectl ([^<>&\n]*)", MANUAL, re.MULTILINE) if words in each)
        return self.output("kubectl", *(names.get(each, each) for each in shlex.split(line)), given=given)

    def put(self, kind: str, name: str, files: dict[str, bytes]) -> None:
        """Create or change a `secret generic` or a `configmap`."""
        for key, content in files.items():
            (self.directory / key).write_bytes(content)
        sources = [f"--from-file={self.directory / key}" for key in files]
        text = self.output("kubectl", "create", *kind.split(), name, *sources, "--dry-run=client", "--output=json")
        self.kubectl("apply", "--server-side", "--filename=-", given=text)

    def arguments(self, values: dict[str, Any], chart: Path = CHART) -> list[str | Path]:
        """Return the arguments of `helm upgrade` or `helm template` for these values."""
        (self.directory / "values.json").write_text(json.dumps(values))
        return [RELEASE, chart, *(f"--values={self.directory / name}" for name in ("base.json", "values.json"))]

    def apply(self, values: dict[str, Any], chart: Path = CHART, *, helm: str = "helm", wait: bool = True) -> str:
        """Install or upgrade the release, and return Helm's output."""
        options = ["--install", *["--wait"] * wait]
        return self.output(helm, "upgrade", *options, *self.arguments(values, chart)).decode()

    def refusal(self, values: dict[str, Any], *options: str, helm: str = "helm") -> str:
        """Return the message of an installation or upgrade that must fail."""
        ran = self.run(helm, "upgrade", "--install", *options, *self.arguments(values))
        assert ran.returncode, ran.stdout
        return (ran.stdout + ran.stderr).decode()

    def kill_all_pods(self) -> None:
        """Delete all pods at once, without time to drain, and wait for the new ones."""
        before = self.uids()
        self.kubectl("delete", "pods", "--selector=wampha/node", "--grace-period=1")
        self.kubectl("wait", "--for=create", "--timeout=1m", *(f"pod/{name}" for name in VOTERS))
        self.kubectl("wait", "--for=condition=Ready", "--timeout=5m", *(f"pod/{name}" for name in VOTERS))
        assert not before & self.uids()
        self.report("all pods are new")

    # ---- observations

    def pods(self) -> dict[str, Any]:
        return {pod["metadata"]["name"]: pod for pod in self.get("pods", "--selector=wampha/node")["items"]}

    def uids(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def machines(self) -> list[str]:
        """Return the machine of each voter, or an empty string for one that has none."""
        pods = self.pods()
        return [pods.get(name, {}).get("spec", {}).get("nodeName", "") for name in VOTERS]

    def process_of(self, pod: str) -> int:
        """Return the host's id for a pod's process. This needs the own cluster."""
        address = f"WAMPHA_ADVERTISE={pod}.{FULL}-peers.{self.namespace}.".encode()
        for file in Path("/proc").glob("[0-9]*/environ"):
            with suppress(OSError):
                if address in file.read_bytes():
                    return int(file.parent.name)
        raise AssertionError(f"{pod} has no process")

    def status(self, pod: str = VOTERS[0]) -> Any:
        """Return the cluster's status as one pod sees it, or {} if it does not answer."""
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod}:9180/proxy/status"
        ran = self.run("kubectl", "get", "--request-timeout=10s", f"--raw={path}")  # it can hang after a power failure
        return {} if ran.returncode else json.loads(ran.stdout)

    def until(self, holds: Callable[[], Any], what: str) -> Any:
        found = eventually(holds, WAIT_S, what, poll_s=1.0)
        self.report(what)
        return found

    def settle(self, what: str) -> None:
        """Wait until all voters are ready and current, and the status has no problem."""

        def is_settled() -> bool:
            voters = self.get("statefulset", FULL)
            counts = {voters["status"].get(key) for key in ("replicas", "updatedReplicas", "availableReplicas")}
            is_stopping = any("deletionTimestamp" in pod["metadata"] for pod in self.pods().values())
            return counts == {voters["spec"]["replicas"]} and not is_stopping and self.status().get("problems") == []

        self.until(is_settled, what)

    def errors(self) -> list[str]:
        return [line for name in self.pods() for line in self.errors_of(name, "wampha")]

    def errors_of(self, pod: str, container: str) -> list[str]:
        """Return the errors in a node's log."""
        return error_lines(self.kubectl("logs", pod, "--container", container))

    def addresses(self, listener: str = "wamp") -> list[tuple[str, int]]:
        (port,) = [each["nodePort"] for each in self.get("service", FULL)["spec"]["ports"] if each["name"] == listener]
        hosts = {pod["status"]["hostIP"] for pod in self.pods().values() if "hostIP" in pod["status"]}
        return [(host, port) for host in sorted(hosts)]

    def connect(self, listener: str = "wamp") -> socket.socket:
        return socket.create_connection(self.addresses(listener)[0], 10)

    def session(self) -> Session:
        def attempt() -> Session | None:
            with suppress(OSError, ConnectionEndedError):
                return Session(0, connected=self.connect())
            return None

        session: Session = eventually(attempt, WAIT_S, "a session", poll_s=1.0)
        return session


def helm3() -> str:
    """Return the name of Helm 3, or that of the only Helm."""
    return "helm3" if shutil.which("helm3") else "helm"
