"""Real processes show the same challenge for an unknown name."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.support.nodes import REALM, NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.wampclient import HELLO, ROLES, connect

USER = {"role": "anonymous", "secret": "secret", "salt": "75e10a1c3a54c79150af7bed3bfeabf2"}


def salt(port: int) -> Any:
    with connect(port, "rawsocket", "json") as connection:
        connection.send([HELLO, REALM, {"roles": ROLES, "authmethods": ["wampcra"], "authid": "nobody"}])
        return connection.receive()[2]["salt"]


def test_a_decoy_is_the_same_at_all_workers_and_after_a_restart_with_other_users(tmp_path: Path) -> None:
    (port,) = free_ports(1)
    salts = set()
    for workers, users in ((1, {"joe": USER}), (2, {"eva": {**USER, "secret": "new", "salt": USER["salt"][::-1]}})):
        settings = client_settings(port)
        settings["node"] = {"name": "a", "workers": workers, "drain": {"spread_s": 0.0}}
        settings["node"]["data_dir"] = None  # two workers can have none, and both runs must find the same key
        settings["listeners"][0]["auth"]["wampcra"] = {"users": users}
        with NodeProcess(tmp_path, "a", port, settings).serving():
            salts |= {salt(port) for _ in range(20)}
    assert len(salts) == 1
