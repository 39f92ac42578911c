"""Boot a private systemd in namespaces over this machine's files, to run services with their real restrictions.

Only files written to its directory `/out` are visible outside.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Final

_GROUPS: Final = Path("/sys/fs/cgroup")
_OF_SYSTEMD: Final = ("systemd", "unified")  # The cgroup v1 hierarchies that systemd needs.
_PROGRAM: Final = Path("/lib/systemd/systemd")
_TRIAL: Final = "trial.target"
# Prepares the environment for PID 1. ROOT, SCRATCH, OUT and FILES are directories. GROUPS_VERSION is the cgroup
# version.
_ENTER: Final = r"""
set -e
mount --make-rprivate /
mount -t tmpfs tmpfs "$SCRATCH"
mkdir "$SCRATCH/changes" "$SCRATCH/work"
mount -t overlay overlay -o "lowerdir=/,upperdir=$SCRATCH/changes,workdir=$SCRATCH/work" "$ROOT"
cd "$ROOT"
mount -t proc proc proc
mount -t tmpfs tmpfs dev
for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
mkdir dev/shm dev/pts
mount -t devpts devpts dev/pts -o newinstance,ptmxmode=0666
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
touch dev/console "$OUT/console"
mount --bind "$OUT/console" dev/console
mount -t sysfs sysfs sys -o ro
mount -t tmpfs tmpfs run
mount -t tmpfs tmpfs tmp
mkdir -p out
mount --bind "$OUT" out
if [ "$GROUPS_VERSION" = 2 ]; then
    mount -t cgroup2 cgroup2 sys/fs/cgroup
else
    mount -t tmpfs tmpfs sys/fs/cgroup
    mkdir sys/fs/cgroup/systemd sys/fs/cgroup/unified
    mount -t cgroup -o none,name=systemd cgroup sys/fs/cgroup/systemd
    mount -t cgroup2 cgroup2 sys/fs/cgroup/unified
fi
cp -r "$FILES/." .
while read -r from to; do mkdir -p ".$to"; mount --bind "$from" ".$to"; done < "$FILES.places"
ip link set lo up
mkdir -p run/before
pivot_root . run/before
umount -l /run/before
exec env -i container=wampha-test PATH=/usr/sbin:/usr/bin:/sbin:/bin \
    /lib/systemd/systemd --system --unit=trial.target --log-target=console --show-status=no
"""


def why_impossible() -> str | None:
    """Return the reason why systemd cannot run here, or None if it can."""
    if os.geteuid() != 0:
        return "a systemd of one's own needs root"
    for tool, package in ((str(_PROGRAM), "systemd"), ("unshare", "util-linux"), ("ip", "iproute2")):
        if shutil.which(tool) is None:
            return f"`{tool}` is missing; on Debian: apt-get install {package}"
    if not _folders_of_groups():
        return "there are no control groups of systemd's kind here"
    return None


def _folders_of_groups() -> list[Path]:
    if (_GROUPS / "cgroup.controllers").exists():
        return [_GROUPS]
    folders = [_GROUPS / name for name in _OF_SYSTEMD]
    return folders if all(folder.is_dir() for folder in folders) else []


def boot(folder: Path, files: Mapping[str, str], places: Mapping[Path, str], script: str, within_s: float) -> str:
    """Boot with `files` (path -> content) and with local directories mounted at `places`. Return `script`'s output.

    The script runs as a service in root's shell. When it exits, everything else is killed.
    """
    units = {
        _TRIAL: "[Unit]\nWants=trial.service\n",
        "trial.service": (
            "[Unit]\nDefaultDependencies=no\n[Service]\nType=oneshot\nExecStart=/bin/sh /trial.sh\n"
            "StandardOutput=append:/out/script\nStandardError=append:/out/script\nExecStopPost=/bin/touch /out/ended\n"
        ),
    }
    root, scratch, out, given = (folder / name for name in ("root", "scratch", "out", "given"))
    for each in (root, scratch, out, given):
        each.mkdir()
    own = {f"/etc/systemd/system/{name}": text for name, text in units.items()}
    for name, text in {"/trial.sh": script, **own, **files}.items():
        file = given / name.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        if text.startswith("#!"):
            file.chmod(0o755)
    given.with_suffix(".places").write_text("".join(f"{at} {to}\n" for at, to in places.items()))
    groups = [above / f"wampha-{os.getpid()}" for above in _folders_of_groups()]
    environment = {
        "ROOT": str(root),
        "SCRATCH": str(scratch),
        "OUT": str(out),
        "FILES": str(given),
        "GROUPS_VERSION": "2" if len(groups) == 1 else "1",
    }
    join = "".join(f"echo $$ > {group}/cgroup.procs; " for group in groups)
    spaces = "--mount --pid --fork --uts --ipc --net --cgroup --kill-child"
    for group in groups:
        group.mkdir()
    try:
        with subprocess.Popen(
            ["bash", "-c", f'{join} exec unshare {spaces} bash -c "$ENTER"'],
            env={**os.environ, **environment, "ENTER": _ENTER},
        ) as booted:
            deadline = time.monotonic() + within_s
            while booted.poll() is None and time.monotonic() < deadline and not (out / "ended").exists():
                time.sleep(0.05)
            booted.kill()  # this also kills every process in the namespace
    finally:
        for group in groups:
            _remove(group)
    said = (out / "script").read_text() if (out / "script").exists() else ""
    assert said, f"systemd did not come to the script:\n{(out / 'console').read_text()[-4000:]}"
    return said


def _remove(group: Path) -> None:
    """Remove a control group and its children, once their processes have exited."""
    deadline = time.monotonic() + 5
    while group.exists() and time.monotonic() < deadline:
        for each in sorted((path for path in group.rglob("*") if path.is_dir()), reverse=True):
            with contextlib.suppress(OSError):
                each.rmdir()
        with contextlib.suppress(OSError):
            group.rmdir()
        time.sleep(0.05)
