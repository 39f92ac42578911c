"""Check the shipped systemd unit with systemd's tools, and run a node under its restrictions."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from tests.support.manual import blocks
from tests.support.systemd import boot, why_impossible
from wampha.cli.configure.certs import CA, Authority, write
from wampha.links.handshake import Refusal

ROOT: Final = Path(__file__).parents[2]
UNIT: Final = ROOT / "packaging" / "systemd" / "wampha.service"


def settings() -> list[tuple[str, str]]:
    """Return the keys and values of the [Service] section."""
    section = UNIT.read_text().split("[Service]\n")[1].split("\n[")[0]
    pairs = (line.partition("=")[::2] for line in section.splitlines() if line and not line.startswith("#"))
    return [(key, value) for key, value in pairs]


def test_the_unit_has_the_settings_and_command_that_the_node_needs() -> None:
    unit: dict[str, Any] = dict(settings())
    assert (unit["Type"], unit["NotifyAccess"], unit["ExecReload"]) == ("notify", "main", "kill -HUP $MAINPID")
    assert unit["ExecStart"] == "/opt/wampha/bin/wampha run -c /etc/wampha/config.yaml"
    assert int(unit["WatchdogSec"]) >= 10
    assert unit["KillMode"] == "mixed", "components and workers end in the node's order"
    assert (unit["NoNewPrivileges"], unit["ProtectSystem"], unit["CapabilityBoundingSet"]) == ("yes", "strict", "")
    assert "@resources" not in unit["SystemCallFilter"], "the router raises its limit of open files"


def analyze(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["systemd-analyze", *arguments], capture_output=True, text=True, check=False)


def test_systemd_finds_no_fault_in_the_unit(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd-analyze is missing; on Debian: make systemd")
    text = UNIT.read_text().replace("/opt/wampha/bin/wampha", "/bin/true").replace("User=wampha", "User=daemon")
    unit = tmp_path / "wampha.service"
    unit.write_text(text.replace("Group=wampha", "Group=daemon"))
    # systemd-analyze also reads the units that ours refers to, and may complain about this machine's units.
    verified = analyze("verify", "--recursive-errors=no", str(unit))
    assert verified.returncode == 0, verified.stderr
    assert [line for line in verified.stderr.splitlines() if unit.name in line] == []
    # Each systemd version checks more than the last, so require only the rating "OK" (below 5.0).
    judged = analyze("security", "--offline=true", "--threshold=49", str(unit))
    assert judged.returncode == 0, judged.stdout


# ---- the running unit: a voter, and an observer that connects to it over TLS

PYTHON: Final = f"python{sys.version_info.major}.{sys.version_info.minor}"
# Imitates `pip install` in /opt/wampha, using the interpreter and packages that run this test.
INSTALLED: Final = {
    "/opt/wampha/pyvenv.cfg": "home = /opt/python/bin\n",
    f"/opt/wampha/lib/{PYTHON}/site-packages/all.pth": "/opt/packages\n/opt/checkout\n",
    "/opt/wampha/bin/wampha": (
        "#!/usr/bin/env -S LD_LIBRARY_PATH=/opt/python/lib /opt/wampha/bin/python\n"
        "from wampha.cli import main\nmain()\n"
    ),
}
PLACES: Final = {
    Path(sys.base_prefix): "/opt/python",
    Path(sysconfig.get_path("purelib")): "/opt/packages",
    ROOT: "/opt/checkout",
}
TRIAL: Final = f"""
ln -s /opt/python/bin/{PYTHON} /opt/wampha/bin/python
useradd --system --user-group --no-create-home wampha
cd /etc/wampha
chown -R wampha .
timeout 60 systemctl start wampha older
echo "started $?"
/opt/wampha/bin/wampha call --url wss://127.0.0.1:8443 --ca ca.pem --cert joe.pem --cert-key joe.key wamp.session.count
echo "called $?"
systemctl reload wampha
echo "reloaded $?"
systemctl stop wampha
echo "stopped $?"
systemctl show --property=Result wampha
"""


def node(name: str, port: int) -> str:
    """Return a configuration with TLS for clients and peers."""
    tls = {"certificate": f"{name}.pem", "key": f"{name}.key"}
    settings = {
        "node": {"name": name, "run_dir": "/run/wampha"},
        "monitoring": None,
        "cluster": {
            "name": "test",
            "listen": f"tcp:{port + 1}:interface=127.0.0.1",
            "advertise": f"127.0.0.1:{port + 1}",
            "tls": {**tls, "ca": "ca.pem"},
            "secret": {"env": "WAMPHA_SECRET"},
            "voters": [{"name": "voter", "address": "127.0.0.1:8444"}],
        },
        "realms": [
            {"name": "realm1", "roles": [{"name": "user", "permissions": [{"uri": "*", "allow": {"call": True}}]}]}
        ],
        "listeners": [
            {
                "endpoint": f"tcp:{port}:interface=127.0.0.1",
                "tls": {**tls, "client_ca": "ca.pem"},
                "auth": {"anonymous": {"role": "user"}},
            }
        ],
    }
    return json.dumps(settings)


def test_a_node_with_tls_runs_under_the_restrictions_of_the_unit(tmp_path: Path) -> None:
    """The observer also forbids executable memory, as the units of earlier releases do."""
    if (reason := why_impossible()) is not None:
        pytest.skip(reason)
    authority = Authority.new(days=1)
    write(tmp_path, CA, authority.key, authority.certificate)
    for name in ("voter", "observer", "joe"):
        write(tmp_path, name, *authority.sign(name, ("localhost", "127.0.0.1"), days=1))
    unit = UNIT.read_text()
    older = unit.replace("config.yaml", "older.yaml").replace("Directory=wampha", "Directory=older")
    files = {
        **INSTALLED,
        **{f"/etc/wampha/{path.name}": path.read_text() for path in tmp_path.iterdir()},
        "/etc/wampha/config.yaml": node("voter", 8443),
        "/etc/wampha/environment": f"WAMPHA_SECRET={'s' * 48}\n",
        "/etc/wampha/older.yaml": node("observer", 8543).replace("/run/wampha", "/run/older"),
        "/etc/systemd/system/wampha.service": unit,
        "/etc/systemd/system/older.service": older.replace("[Service]", "[Service]\nMemoryDenyWriteExecute=yes"),
    }
    told = boot(tmp_path, files, PLACES, TRIAL, within_s=100)
    assert told.splitlines() == [
        "started 0",
        '{"args": [1], "kwargs": {}}',
        "called 0",
        "reloaded 0",
        "stopped 0",
        "Result=success",
    ]


# ---- the manual's observer, and an application that depends on it

GUIDE: Final = "docs/migrate/high-availability.md"
APPLICATION: Final = """#!/bin/bash
exec 3<> /dev/tcp/127.0.0.1/8080 && echo connected >> /out/starts || echo refused >> /out/starts
# The first run exits when its observer dies. Later ones stay until systemd restarts them.
[ "$(grep -c . /out/starts)" = 1 ] && { read -r <&3; exit 0; }
exec sleep infinity
"""
OBSERVER_TRIAL: Final = f"""
ln -s /opt/python/bin/{PYTHON} /opt/wampha/bin/python
useradd --system --user-group --no-create-home wampha
touch /out/starts /out/log
await() {{ until [ "$(grep -c "$2" "$3")" -ge "$1" ]; do sleep 0.1; done; }}
systemctl start --no-block application
await 1 "cannot be reached" /out/log
echo "without a voter: $(systemctl is-active application)"
systemctl start voter
await 1 "{Refusal.PROOF.value}" /out/log
echo "with a wrong secret: $(systemctl is-active application)"
cp /etc/wampha/right.secret /etc/wampha/cluster.secret
systemctl restart wampha
await 1 . /out/starts
systemctl kill --signal=KILL wampha
await 2 . /out/starts
systemctl restart wampha
await 3 . /out/starts
cat /out/starts
"""


def test_an_application_waits_for_its_observer_and_restarts_with_it(tmp_path: Path) -> None:
    if (reason := why_impossible()) is not None:
        pytest.skip(reason)
    authority = Authority.of(tmp_path, nodes=True)
    for name in ("node-0", "master-0"):
        write(tmp_path, name, *authority.sign(name, (), days=1))
    observer = yaml.safe_load(*blocks(GUIDE, "yaml"))
    observer["cluster"] |= {"advertise": "127.0.0.1:8071", "voters": [{"name": "node-0", "address": "127.0.0.1:8171"}]}
    own_directories = {"data_dir": "/var/lib/voter", "run_dir": "/run/voter"}
    voter = json.dumps(observer | {"monitoring": None, "node": observer["node"] | own_directories})
    changes = {"master-0": "node-0", ":80": ":81", "cluster.secret": "right.secret"}
    for old, new in changes.items():
        voter = voter.replace(old, new)
    unit = UNIT.read_text()
    voter_unit = unit.replace("config.yaml", "voter.yaml").replace("Directory=wampha", "Directory=voter")
    files = {
        **INSTALLED,
        **{f"/etc/wampha/nodes/{path.name}": path.read_text() for path in tmp_path.iterdir()},
        "/etc/wampha/config.yaml": json.dumps(observer),
        "/etc/wampha/voter.yaml": voter,
        "/etc/wampha/cluster.secret": "w" * 48,
        "/etc/wampha/right.secret": "r" * 48,
        "/application": APPLICATION,
        "/etc/systemd/system/wampha.service": unit.replace("[Service]", "[Service]\nStandardOutput=append:/out/log"),
        "/etc/systemd/system/voter.service": voter_unit,
        "/etc/systemd/system/application.service": "[Service]\nExecStart=/application\n",
        "/etc/systemd/system/application.service.d/observer.conf": "".join(blocks(GUIDE, "ini")),
    }
    told = boot(tmp_path, files, PLACES, OBSERVER_TRIAL, within_s=150)
    assert told.splitlines() == ["without a voter: inactive", "with a wrong secret: inactive", *["connected"] * 3]
