"""Test hosts: network namespaces, each with one interface on an isolated bridge.

    host a (10.203.0.1) ---.
    host b (10.203.0.2) ----+--- bridge, in a namespace of its own
    host c (10.203.0.3) ---'

A socket belongs to the namespace that its thread was in when it was created. To put a process or a client on a host,
create it `inside()` that host. It then stays there.

Each namespace's name contains its creator's pid. Creating a network first removes the namespaces of dead processes.
"""

from __future__ import annotations

import contextlib
import ctypes
import itertools
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

PREFIX: Final = "wampha-"  # namespace names continue with their creator's pid
_NAMES: Final = Path("/run/netns")
_SETTINGS: Final = Path("/etc/netns")  # per-namespace files that replace those in /etc
_OWN: Final = "/proc/thread-self/ns/net"
_CLONE_NEWNET: Final = 0x40000000
_SUBNET: Final = "10.203.0"  # exists only inside the namespaces; nothing routes to it or out of it
_LIBC: Final = ctypes.CDLL(None, use_errno=True)
_numbers: Final = itertools.count()


def why_impossible() -> str | None:
    """Return the reason why chaos tests cannot run here, or None if they can."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    for tool, package in (("ip", "iproute2"), ("nft", "nftables")):
        if shutil.which(tool) is None:
            return f"`{tool}` is missing; on Debian: apt-get install {package}"
    name = f"{PREFIX}{os.getpid()}-probe"
    try:
        _ip("netns", "add", name)
        _ip("netns", "del", name)
    except subprocess.CalledProcessError as error:
        return f"network namespaces are not permitted here: {error.stderr.strip()}"
    return None


def run(*command: str, stdin: str | None = None) -> str:
    """Run a tool and return its output. Raises CalledProcessError with its error output."""
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=True).stdout


def _ip(*arguments: str) -> str:
    return run("ip", *arguments)


class Host:
    """One namespace with an address; processes and sockets made `inside()` it belong to it."""

    def __init__(self, namespace: str, address: str, port: str) -> None:
        """`port` is the name of its interface on the bridge's side."""
        self.namespace: Final = namespace
        self.address: Final = address
        self.port: Final = port
        self._file: Final = os.open(_NAMES / namespace, os.O_RDONLY)

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Put the processes and sockets that this thread creates during the block on this host."""
        home = os.open(_OWN, os.O_RDONLY)
        try:
            _enter(self._file)
            try:
                yield
            finally:
                _enter(home)
        finally:
            os.close(home)

    def write_names(self, lines: str) -> Path:
        """Set the /etc/hosts of processes that `ip netns exec` starts here, and return the file's directory.

        Running processes see the change too.
        """
        folder = _SETTINGS / self.namespace
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "hosts").write_text(f"127.0.0.1 localhost\n{lines}")
        return folder

    def use_name_service(self, address: str) -> None:
        """Set the DNS server of processes that `ip netns exec` starts here."""
        folder = _SETTINGS / self.namespace
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "resolv.conf").write_text(f"nameserver {address}\n")

    def close(self) -> None:
        """Release the namespace. It disappears once its name and its last process are gone."""
        os.close(self._file)


def _enter(namespace: int) -> None:
    if _LIBC.setns(namespace, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


class Network:
    """A bridge with hosts, and the cuts and losses between them. Use as a context manager, which cleans up."""

    def __init__(self, names: Iterable[str]) -> None:
        clear_away()
        self._stem: Final = f"{PREFIX}{os.getpid()}-{next(_numbers)}"
        self._switch: Final = f"{self._stem}-switch"
        self._addresses: Final = itertools.count(1)
        self._lock: Final = threading.Lock()
        self._dropped: dict[tuple[str, str], float] = {}  # (from, to) -> share of packets that are dropped
        self._bytes_max: dict[tuple[str, str], int] = {}  # (from, to) -> size of the largest packet that passes
        self.hosts: Final[dict[str, Host]] = {}
        try:
            self._make_switch()
            for name in names:
                self.add(name)
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Network:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    def close(self) -> None:
        """Kill the processes on the hosts, and remove the hosts."""
        for host in self.hosts.values():
            host.close()
        self.hosts.clear()
        for name in _ours(self._stem + "-"):
            _remove(name)

    def add(self, name: str) -> Host:
        """Add a host."""
        number = next(self._addresses)
        host, port, address = f"{self._stem}-{name}{number}", f"port{number}", f"{_SUBNET}.{number}"
        _ip("netns", "add", host)
        _ip("-n", self._switch, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", host)
        _ip("-n", self._switch, "link", "set", port, "master", "bridge", "up")
        _ip("-n", host, "addr", "add", f"{address}/24", "dev", "eth0")
        # An IPv6 link-local address would appear a second or two later, and Chromium would then abort its requests.
        _ip("-n", host, "link", "set", "eth0", "addrgenmode", "none")
        _ip("-n", host, "link", "set", "eth0", "up")
        _ip("-n", host, "link", "set", "lo", "up")
        self.hosts[name] = Host(host, address, port)
        return self.hosts[name]

    def replace(self, name: str) -> Host:
        """Replace the named host with a new one that has another address."""
        self.remove(name)
        return self.add(name)

    def remove(self, name: str) -> None:
        """Kill the processes on a host, and remove it."""
        former = self.hosts.pop(name)
        former.close()
        _remove(former.namespace)

    def switch(self) -> Host:
        """Open the bridge's namespace, which has no address. The caller closes it."""
        return Host(self._switch, "", "")

    def _make_switch(self) -> None:
        _ip("netns", "add", self._switch)
        _ip("-n", self._switch, "link", "add", "bridge", "type", "bridge")
        _ip("-n", self._switch, "link", "set", "bridge", "up")

    # ---- faults; each lasts until it is healed

    def unplug(self, name: str) -> None:
        """Disconnect a host silently, in both directions."""
        _ip("-n", self._switch, "link", "set", self[name].port, "down")

    def plug(self, name: str) -> None:
        """Reconnect a host."""
        _ip("-n", self._switch, "link", "set", self[name].port, "up")

    def cut(self, *pairs: tuple[str, str]) -> None:
        """Drop everything that goes from the first to the second of each pair; the other way stays open."""
        self.lose(1.0, *pairs)

    def part(self, *sides: Iterable[str]) -> None:
        """Drop everything between hosts of different sides, at once and both ways."""
        groups = [list(side) for side in sides]
        self.cut(*((a, b) for one in groups for two in groups if one is not two for a in one for b in two))

    def lose(self, share: float, *pairs: tuple[str, str]) -> None:
        """Drop this share (0 to 1) of the packets that go from the first to the second of each pair, at random.

        A link that already drops more keeps its share, so that a loss ends no cut.
        """
        with self._lock:
            for pair in pairs:
                self._dropped[pair] = max(share, self._dropped.get(pair, 0))
            self._set_rules()

    def mend(self, *pairs: tuple[str, str]) -> None:
        """Undo the cuts and losses from the first to the second of each pair."""
        with self._lock:
            self._dropped.update(dict.fromkeys(pairs, 0))
            self._set_rules()

    def limit_packets(self, bytes_max: int, *pairs: tuple[str, str]) -> None:
        """Silently drop larger packets from the first to the second of each pair, like a tunnel with a small MTU."""
        with self._lock:
            self._bytes_max.update(dict.fromkeys(pairs, bytes_max))
            self._set_rules()

    def heal(self) -> None:
        """Undo all cuts, losses and size limits."""
        with self._lock:
            self._bytes_max.clear()
            self._dropped.clear()
            self._set_rules()

    def _set_rules(self) -> None:
        """Apply all rules in one transaction, so that a partition is never half in effect."""
        conditions = [(pair, _chance(share)) for pair, share in self._dropped.items() if share > 0]
        conditions += [(pair, f"meta length > {size} ") for pair, size in self._bytes_max.items()]
        rules = "\n".join(
            f"ether type ip ip saddr {self[a].address} ip daddr {self[b].address} {condition}drop"
            for (a, b), condition in conditions
        )
        text = (
            "table bridge faults {\n}\ndelete table bridge faults\n"
            f"table bridge faults {{\nchain forward {{\ntype filter hook forward priority 0;\n{rules}\n}}\n}}\n"
        )
        run("ip", "netns", "exec", self._switch, "nft", "-f", "-", stdin=text)


def _chance(share: float) -> str:
    return "" if share >= 1 else f"numgen random mod 1000 < {round(1000 * share)} "


def _ours(stem: str) -> list[str]:
    return sorted(path.name for path in _NAMES.glob(stem + "*")) if _NAMES.exists() else []


def clear_away() -> None:
    """Remove the namespaces of dead creators, and kill their processes."""
    for name in _ours(PREFIX):
        maker = name.removeprefix(PREFIX).split("-")[0]
        if maker.isdigit() and not Path("/proc", maker).exists():
            _remove(name)


def _remove(name: str) -> None:
    """Kill the processes of a namespace and delete it. Another process may already have done so."""
    with contextlib.suppress(subprocess.CalledProcessError):
        for pid in set(map(int, _ip("netns", "pids", name).split())) - {os.getpid()}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        _ip("netns", "del", name)
    shutil.rmtree(_SETTINGS / name, ignore_errors=True)


def end_on_signals() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that this process cleans up."""

    def end(number: int, _frame: object) -> None:
        raise SystemExit(128 + number)

    for each in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(each, end)
