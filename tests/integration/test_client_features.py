"""The table of the client packages' features in the guide, against three nodes."""

from __future__ import annotations

import base64
import gzip
import hashlib
import hmac
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from tests.chaos.followers import LIBRARIES
from tests.chaos.proxy import Proxy, Weather
from tests.support import warm
from tests.support.nodes import START_S, Cluster
from tests.support.ports import free_ports
from wampha.cli.configure.hash import hash_cra_password, hash_scram_password

HERE: Final = Path(__file__).parent
ROOT: Final = HERE.parents[1]
KEY: Final = bytes(range(32))
SALT: Final = b"sixteen bytes..."
ALLOW: Final = dict.fromkeys(("call", "register", "publish", "subscribe", "presence"), True)
PERMISSIONS: Final = [
    {"uri": "*", "allow": ALLOW},
    {"uri": "told.*", "allow": ALLOW, "disclose": {"publisher": True}},
    {"uri": "wamp.*", "allow": {"call": True}},
]
REALM: Final = {
    "name": "realm1",
    "roles": [{"name": name, "permissions": PERMISSIONS} for name in ("user", "staff")],
    "history": [{"uri": "kept.*", "ordered": True}],
    "presence": [{"uri": "room.*", "leave_s": 0}],
}


def features(library: str) -> list[str]:
    """Return the features that the guide promises for a library."""
    table = (ROOT / "docs/reference/client-packages.md").read_text().partition("| Feature | JavaScript | Python |\n")[2]
    rows = [line.strip("| ").split(" | ") for line in table.partition("\n\n")[0].splitlines()[1:]]
    return [row[0] for row in rows if row[1 if library == "javascript" else 2] != "no"]


def logins(*, is_outdated: bool) -> dict[str, Any]:
    salted = hashlib.pbkdf2_hmac("sha256", b"secret", SALT, 100)
    pbkdf2 = {
        "kdf": "pbkdf2",
        "salt": base64.b64encode(SALT).decode(),
        "iterations": 100,
        "stored-key": hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).hexdigest(),
        "server-key": hmac.digest(salted, b"Server Key", "sha256").hex(),
    }
    scram = {"pbkdf2": pbkdf2, "argon2": hash_scram_password("secret", SALT)}
    scram["impostor"] = {**pbkdf2, "server-key": "00" * 32}
    tickets = {name: {"ticket": "secret"} for name in ("ann", "bob")} | {"eve": {"ticket": "secret", "role": "staff"}}
    tickets["roamer"] = {"ticket": "old" if is_outdated else "secret"}
    public_key = Ed25519PrivateKey.from_private_bytes(KEY).public_key().public_bytes_raw().hex()

    def users(entries: dict[str, Any]) -> dict[str, Any]:
        return {name: {"role": "user", **entry} for name, entry in entries.items()}

    return {
        "ticket": {"principals": users(tickets)},
        "wampcra": {"users": users({"plain": {"secret": "secret"}, "salted": hash_cra_password("secret", SALT)})},
        "scram": {"principals": users(scram)},
        "cryptosign": {"principals": users({"signer": {"authorized_keys": [public_key]}})},
        "cookie": {},
    }


@pytest.fixture(scope="module")
def plan(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Any]]:
    """Yield the argument of the programs. The first node has an outdated password for `roamer`."""
    folder, (tls_port,) = tmp_path_factory.mktemp("cluster"), free_ports(1)
    wampha = Path(sys.executable).with_name("wampha")
    assert warm.run([wampha, "certs", folder, "localhost", "device"], START_S).returncode == 0
    fingerprint = hashlib.sha256(ssl.PEM_cert_to_DER_cert((folder / "device.pem").read_text())).hexdigest()
    cluster = Cluster(folder)
    for node in cluster:
        realm = REALM | {"call_queue_max": 0}  # the programs expect the error of a busy callee
        node.settings.update(realms=[realm], limits={"history_events_answered_max": 5})
        node.settings["listeners"][0]["auth"] = {
            **logins(is_outdated=node is cluster["a"]),
            "anonymous": {"role": "user"},
        }
    cluster["c"].settings["listeners"].append(
        {
            "endpoint": f"tcp:{tls_port}:interface=127.0.0.1",
            "tls": {"certificate": "localhost.pem", "key": "localhost.key", "client_ca": "ca.pem"},
            "auth": {"tls": {"principals": {"device": {"role": "user", "certificate-sha256": fingerprint}}}},
        }
    )
    try:
        with Proxy() as proxy:
            slow_port = proxy.before(cluster.start()["b"].port, Weather(bytes_per_s=20_000)).port
            yield {
                "urls": [node.url for node in cluster],
                "tls_url": f"wss://localhost:{tls_port}/ws",
                "slow_url": f"ws://127.0.0.1:{slow_port}/ws",
                "certificates": str(folder),
                "key": KEY.hex(),
            }
    finally:
        cluster.tear_down()
    cluster.check_logs()


@pytest.mark.parametrize("library", LIBRARIES)
def test_a_package_has_the_features_of_the_table(plan: dict[str, Any], library: str) -> None:
    """Each program prints the features that it has checked."""
    command = [sys.executable, HERE / "clients/package_features.py", library]
    if library == "javascript":
        command = ["node", "--no-warnings", HERE / "js/package_features.mjs"]
    environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
    done = subprocess.run(
        [*command, json.dumps(plan)], env=environment, capture_output=True, text=True, timeout=3 * START_S, check=False
    )
    assert not done.returncode and not done.stderr, done.stdout + done.stderr
    assert done.stdout.splitlines() == features(library)


def test_typescript_checks_topics_and_procedures() -> None:
    options = ["--noEmit", "--strict", "--ignoreConfig", "--module", "nodenext", "--target", "es2022"]
    command = [ROOT / "clients/js/node_modules/.bin/tsc", *options, HERE / "js/package_types.mts"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr


def test_import_and_require_have_the_same_types(tmp_path: Path) -> None:
    (tmp_path / "node_modules/@wampha").mkdir(parents=True)
    (tmp_path / "node_modules/@wampha/client").symlink_to(ROOT / "clients/js")
    (tmp_path / "service.cts").write_text("""
        import type { Client } from "@wampha/client";
        export async function connect(): Promise<Client> {
          const wampha = await import("@wampha/client");
          const { tracing } = await import("@wampha/client/opentelemetry");
          return new wampha.Client({ urls: ["/ws"], realm: "shop", hooks: [tracing()] });
        }
    """)
    command = [str(ROOT / "clients/js/node_modules/.bin/tsc"), "--strict", "--module", "nodenext", "service.cts"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode, done.stdout + done.stderr


def test_the_browser_file_is_small() -> None:
    assert len(gzip.compress((ROOT / "clients/js/dist/wampha-client.js").read_bytes())) < 26_000
