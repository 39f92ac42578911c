"""Run containers with podman as root, on a network in a separate namespace.

The machine's own network is untouched: the bridge, firewall rules and DNS server live in the namespace. Only
connections made `inside()` it reach a container. Only one run uses podman at a time; others wait.
"""

from __future__ import annotations

import contextlib
import fcntl
import itertools
import json
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from tests.chaos.namespaces import PREFIX, Host, clear_away, run
from tests.chaos.namespaces import why_impossible as why_no_namespaces

TOOLS: Final = ("podman", "runc", "conmon", "mmdebstrap", "iptables")
NETAVARK: Final = Path("/usr/lib/podman")  # contains netavark and aardvark-dns
LABEL: Final = "wampha.test"  # marks every container of these tests
START_S: Final = 60.0
ENVIRONMENT: Final = {"CONTAINERS_CONF": str(Path(__file__).with_name("containers.conf"))}  # for podman
_NAME_SERVICE: Final = Path("/run/containers/networks/aardvark-dns/aardvark.pid")
_LOCK: Final = Path(tempfile.gettempdir()) / "wampha-containers.lock"
_SUBNET: Final = "10.203.7"  # exists only inside the namespace
_numbers: Final = itertools.count()


def why_impossible() -> str | None:
    """Return the reason why containers cannot run here, or None if they can."""
    if (reason := why_no_namespaces()) is not None:
        return reason
    for tool in TOOLS:
        if shutil.which(tool) is None:
            return f"`{tool}` is missing; on Debian: make container-tools"
    for helper in ("netavark", "aardvark-dns"):
        if not (NETAVARK / helper).exists():
            return f"`{helper}` is missing; on Debian: make container-tools"
    return None


def podman(*arguments: str | Path, check: bool = True) -> str:
    """Run podman and return its output. Raises AssertionError with podman's error message."""
    ran = subprocess.run(
        ["podman", *map(str, arguments)],
        env={**os.environ, **ENVIRONMENT},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if check:
        assert ran.returncode == 0, f"podman {' '.join(map(str, arguments))}:\n{ran.stdout[-2000:]}{ran.stderr[-4000:]}"
    return ran.stdout.strip()


@dataclass(frozen=True)
class Ended:
    """The result of a container that ran to completion."""

    status: int
    output: str


def run_once(image: str, *arguments: str) -> Ended:
    """Run a container without a network until it ends; `arguments` are options of `podman run`."""
    command = [
        "podman",
        "run",
        "--rm",
        "--pull=never",
        "--network=none",
        "--no-healthcheck",
        "--label",
        LABEL,
        *arguments,
        image,
    ]
    ran = subprocess.run(
        command,
        env={**os.environ, **ENVIRONMENT},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    return Ended(ran.returncode, ran.stdout.strip())


@contextlib.contextmanager
def alone() -> Iterator[None]:
    """Wait for exclusive use of podman, and remove the leftovers of a killed run."""
    with _LOCK.open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        left = podman("ps", "--all", "--quiet", "--filter", f"label={LABEL}").split()
        if left:
            podman("rm", "--force", "--time", "0", "--volumes", *left)
        for name in podman("network", "ls", "--quiet", "--filter", f"name={PREFIX}").split():
            podman("network", "rm", "--force", name)
        clear_away()
        # Remove stale DNS records of a deleted network. They would answer for the next one, which has the same
        # addresses.
        for names in _NAME_SERVICE.parent.glob(f"{PREFIX}*"):
            names.unlink()
        if not podman("ps", "--quiet"):
            _end_name_service()
        yield


def _end_name_service() -> None:
    """Stop a leftover container DNS server, which cannot serve new networks once its own is gone.

    All networks of the machine share one server, which runs in the namespace of the first network.
    """
    pid = _name_service()
    if pid is not None:
        os.kill(pid, signal.SIGTERM)


def _name_service() -> int | None:
    """Return the pid of the container DNS server, or None."""
    with contextlib.suppress(OSError, ValueError):
        pid = int(_NAME_SERVICE.read_text())
        if Path(f"/proc/{pid}/comm").read_text().startswith("aardvark"):
            return pid
    return None


def _require_names() -> None:
    """Fail early if unrelated containers keep the DNS server in another network."""
    foreign = set(podman("ps", "--quiet").split()) - set(podman("ps", "--quiet", "--filter", f"label={LABEL}").split())
    assert not foreign or _name_service() is None, (
        f"podman runs other containers with names of their own ({', '.join(sorted(foreign))}): there is one name "
        "service for all, and it would not serve those of the tests; stop them first"
    )


class Container:
    """One container on a network; its address changes with each start."""

    def __init__(self, network: Network, name: str) -> None:
        self.name: Final = name
        self._network: Final = network

    def podman(self, *arguments: str, check: bool = True) -> str:
        """Run podman in the container's network namespace."""
        return self._network.podman(*arguments, check=check)

    def inspect(self) -> dict[str, Any]:
        """Return the output of `podman inspect`."""
        found: list[dict[str, Any]] = json.loads(self.podman("inspect", "--type", "container", self.name))
        return found[0]

    def state(self) -> dict[str, Any]:
        """Return podman's `State` object, which includes the exit status."""
        state: dict[str, Any] = self.inspect()["State"]
        return state

    def address(self) -> str:
        """Return the current IP address, or an empty string if the container is not running."""
        networks = self.inspect()["NetworkSettings"]["Networks"]
        address: str = networks[self._network.name]["IPAddress"]
        return address

    def logs(self) -> str:
        ran = subprocess.run(
            ["podman", "logs", self.name],
            env={**os.environ, **ENVIRONMENT},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return ran.stdout

    def exec(self, *command: str, check: bool = True) -> str:
        """Run a command in the container and return its output."""
        return self.podman("exec", self.name, *command, check=check)

    def exec_status(self, *command: str, timeout_s: float) -> int | None:
        """Run a command in the container and return its exit status, or None on timeout."""
        with self._network.host.inside(), contextlib.suppress(subprocess.TimeoutExpired):
            ran = subprocess.run(
                ["podman", "exec", self.name, *command],
                env={**os.environ, **ENVIRONMENT},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                check=False,
                timeout=timeout_s,
            )
            return ran.returncode
        return None

    def reach(self, address: str, port: int, timeout_s: float) -> socket.socket:
        """Connect to an address in the container's network."""
        with self._network.host.inside():
            return socket.create_connection((address, port), timeout_s)

    def start(self) -> None:
        """Restart the stopped container."""
        self.podman("start", self.name)

    def kill(self, signal: str = "KILL") -> None:
        """Send a signal to the container's main process."""
        self.podman("kill", "--signal", signal, self.name)

    def stop(self, grace_s: int) -> int:
        """Send SIGTERM, then SIGKILL after the grace period. Return the exit status."""
        self.podman("stop", "--time", str(grace_s), self.name)
        status: int = self.state()["ExitCode"]
        return status

    def wait(self) -> int:
        """Wait for the container to exit, and return its exit status."""
        return int(self.podman("wait", self.name))

    def remove(self) -> None:
        """Kill and remove the container."""
        self.podman("rm", "--force", "--time", "0", "--volumes", self.name, check=False)

    def resident_bytes(self) -> int:
        """Return the resident memory of the container's main process."""
        pages = int(Path(f"/proc/{self.state()['Pid']}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE")


class Network:
    """A bridge with a DNS server, in a separate namespace. Use as a context manager."""

    def __init__(self) -> None:
        _require_names()
        self.name: Final = f"{PREFIX}{os.getpid()}-pods{next(_numbers)}"
        run("ip", "netns", "add", self.name)
        run("ip", "-n", self.name, "link", "set", "lo", "up")
        self.host: Final = Host(self.name, "", "")
        self._bridge = ""  # interface name; the bridge appears with the first container
        self.podman("network", "create", "--subnet", f"{_SUBNET}.0/24", "--internal", self.name)

    def __enter__(self) -> Network:
        return self

    def __exit__(self, *_: object) -> None:
        left = podman("ps", "--all", "--quiet", "--filter", f"network={self.name}").split()
        if left:
            self.podman("rm", "--force", "--time", "0", "--volumes", *left, check=False)
        self.podman("network", "rm", "--force", self.name, check=False)
        self.host.close()
        clear_namespace(self.name)

    def podman(self, *arguments: str | Path, check: bool = True) -> str:
        """Run podman inside the namespace."""
        with self.host.inside():
            return podman(*arguments, check=check)

    def address(self, number: int) -> str:
        """Return an address of this network. Number 1 is the DNS server; the others are for containers."""
        assert 0 < number < 255, "this network has no more addresses"
        return f"{_SUBNET}.{number}"

    def run(
        self, name: str, image: str, *options: str, aliases: Sequence[str] = (), command: Sequence[str] = ()
    ) -> Container:
        """Start a container; other containers reach it by its name and by `aliases`."""
        names = [part for alias in (name, *aliases) for part in ("--network-alias", alias)]
        self.podman(
            *("run", "--detach", "--pull=never", "--name", name, "--hostname", name, "--label", LABEL),
            *("--network", self.name, *names, *options, image, *command),
        )
        self._keep_address_of_bridge()
        return Container(self, name)

    def _keep_address_of_bridge(self) -> None:
        """Pin the bridge's current MAC address.

        By default a bridge takes the lowest MAC address of its containers, which changes when that container stops.
        Packets to the load balancer and DNS server are then lost until the senders refresh their ARP caches.
        """
        if not self._bridge:
            self._bridge = json.loads(self.podman("network", "inspect", self.name))[0]["network_interface"]
            (bridge,) = json.loads(run("ip", "-n", self.name, "-json", "link", "show", "dev", self._bridge))
            run("ip", "-n", self.name, "link", "set", "dev", self._bridge, "address", bridge["address"])


def clear_namespace(name: str) -> None:
    """Kill the processes left in a namespace, and delete it."""
    for pid in run("ip", "netns", "pids", name).split():
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(pid), 9)
    run("ip", "netns", "del", name)
