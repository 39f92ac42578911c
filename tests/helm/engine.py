"""Run Debian's Docker engine and `docker compose`, isolated from the machine's network.

The engine runs in a Debian 13 directory tree, in a network namespace with user-space networking. The tests cannot reach
a registry, so images built from Debian packages replace those that docker-compose.yml names.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from tests.chaos.namespaces import PREFIX, Host, run
from tests.helm import python_image
from tests.helm.containers import clear_namespace
from tests.support.nodes import eventually

ROOT: Final = Path(__file__).parents[2]
PROJECT: Final = "/work"  # where the engine sees the checkout
_SUITE: Final = "trixie"
_PACKAGES: Final = "docker.io,docker-cli,docker-compose,docker-buildx,iptables,ca-certificates"
_START_S: Final = 60.0
_CERTIFICATES: Final = "/etc/ssl/certs/ca-certificates.crt"  # the host's CA certificates, for pip
# Substitute images: the Debian suite and package, and the settings of the real image.
STAND_INS: Final = {
    "haproxy:3.0-alpine": (
        "trixie",
        "haproxy",
        ("USER haproxy", 'CMD ["/usr/sbin/haproxy","-W","-db","-f","/usr/local/etc/haproxy/haproxy.cfg"]'),
    ),
    "prom/prometheus:v2.53.4": (
        "trixie",
        "prometheus",
        (
            "USER prometheus",
            'ENTRYPOINT ["/usr/bin/prometheus"]',
            'CMD ["--config.file=/etc/prometheus/prometheus.yml","--storage.tsdb.path=/dev/shm/prometheus"]',
        ),
    ),
    python_image.NAME: (python_image.SUITE, python_image.PACKAGES, ()),
}
# Make the engine's tree the root of its mount namespace, because the engine looks up programs from there.
_ENTER: Final = """
mount --bind "$1" "$1"; cd "$1"
mount -t proc proc proc; mount --rbind /sys sys; mount --rbind /dev dev
mount -t tmpfs tmpfs run; mkdir -p old work var/lib/docker
mount --bind "$2" work; mount --bind "$3" var/lib/docker
pivot_root . old; cd /; umount -l old
exec dockerd --log-level=warn --storage-driver=overlay2
"""


class Engine:
    """A running Docker engine. Use as a context manager. Later runs reuse the files in `folder`."""

    def __init__(self, folder: Path) -> None:
        for tool in ("mmdebstrap", "slirp4netns", "nsenter"):
            assert shutil.which(tool), f"`{tool}` is missing; on Debian: apt-get install mmdebstrap slirp4netns"
        self._folder: Final = folder
        self._root: Final = folder / "root"
        self._stack: Final = contextlib.ExitStack()

    def __enter__(self) -> Engine:
        with self._stack:
            self._make_root()
            name = f"{PREFIX}{os.getpid()}-docker"
            run("ip", "netns", "add", name)
            self._stack.callback(clear_namespace, name)
            run("ip", "-n", name, "link", "set", "lo", "up")
            self.host = Host(name, "", "")
            self._stack.callback(self.host.close)
            self._engine = self._launch(name)
            self._stack.callback(self._stop)
            with open(os.devnull, "wb") as nowhere:
                command = ["slirp4netns", "--configure", "--disable-host-loopback", str(self._engine.pid), "tap0"]
                way_out = subprocess.Popen(command, stdout=nowhere, stderr=nowhere)
            self._stack.callback(way_out.wait)
            self._stack.callback(way_out.terminate)
            eventually(self._answers, _START_S, "Docker answers", self.log)
            self._clearing = self._stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._clearing.close()

    def log(self) -> str:
        """The engine's warnings and errors."""
        return (self._folder / "log").read_text(errors="replace")

    def docker(self, *arguments: str, stdin: Path | None = None, check: bool = True) -> str:
        """Run `docker` in the checkout and return its output. Raises AssertionError with docker's error message."""
        enter = ["nsenter", "--mount", "--root", "--net", f"--target={self._engine.pid}"]
        with self._input(stdin) as source:
            ran = subprocess.run(
                [*enter, "sh", "-c", f'cd {PROJECT} && exec docker "$@"', "docker", *arguments],
                stdin=source,
                capture_output=True,
                text=True,
                check=False,
            )
        assert not check or ran.returncode == 0, f"docker {' '.join(arguments)}:\n{ran.stdout}{ran.stderr[-4000:]}"
        return ran.stdout.strip()

    def stand_in(self, tag: str) -> None:
        """Build the substitute for a registry image, unless it exists."""
        if self.docker("images", "--quiet", tag):
            return
        suite, packages, sets = STAND_INS[tag]
        with tempfile.TemporaryDirectory(dir=self._folder) as folder:
            tree = Path(folder, "tree")
            _debootstrap(suite, packages, tree)
            if tag == python_image.NAME:
                python_image.add_python(tree)
            certificates = tree / _CERTIFICATES.removeprefix("/")
            certificates.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(_CERTIFICATES, certificates)
            (tree / "etc/pip.conf").write_text(f"[global]\ncert = {_CERTIFICATES}\n")
            archive = Path(folder, "tree.tar")
            subprocess.run(["tar", "-C", str(tree), "-cf", str(archive), "."], check=True)
            changes = [part for change in sets for part in ("--change", change)]
            self.docker("import", *changes, "-", tag, stdin=archive)

    def _make_root(self) -> None:
        if not self._root.exists():
            _debootstrap(_SUITE, _PACKAGES, self._root)
        shutil.copy("/etc/resolv.conf", self._root / "etc/resolv.conf")
        (self._folder / "state").mkdir(exist_ok=True)

    def _launch(self, namespace: str) -> subprocess.Popen[bytes]:
        enter = ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "--mount", "--propagation=private"]
        places = [str(self._root), str(ROOT), str(self._folder / "state")]
        with (self._folder / "log").open("wb") as log:
            return subprocess.Popen(
                [*enter, "sh", "-ec", _ENTER, "enter", *places], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def _answers(self) -> bool:
        assert self._engine.poll() is None, self.log()
        try:
            self.docker("version")
        except AssertionError:
            return False
        return True

    def _stop(self) -> None:
        self._engine.terminate()
        self._engine.wait(_START_S)

    @contextlib.contextmanager
    def _input(self, path: Path | None) -> Iterator[int]:
        source = os.open(path or os.devnull, os.O_RDONLY)
        try:
            yield source
        finally:
            os.close(source)


def _debootstrap(suite: str, packages: str, target: Path) -> None:
    began = time.monotonic()
    command: Sequence[str] = ["mmdebstrap", "--quiet", "--variant=minbase", f"--include={packages}", suite, str(target)]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
    print(f"made a Debian with {packages} in {time.monotonic() - began:.0f} s", flush=True)
