"""A realm's only router link becomes an uplink, and a mesh gets the advice of a cluster."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest

from tests.unit.config.conversion import REALM, ROLE, TCP, WEB, converted, node, run
from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.load import examine
from wampha.config.crossbar.node import convert

KEY: Final = "5e" * 32
ENDPOINT: Final = {"type": "tcp", "host": "hub.example.com", "port": 9000}
TRANSPORT: Final = {"type": "websocket", "endpoint": ENDPOINT, "url": "ws://ignored/links", "serializer": "cbor"}
LINK: Final = {"id": "to_hub", "realm": "realm1", "authid": "ship1", "transport": TRANSPORT}
FLAGS: Final = {
    "forward_local_events": {"import": {"topics": ["*"]}},
    "forward_remote_events": {"export": {"topics": ["*"]}},
    "forward_local_invocations": {"export": {"procedures": ["*"]}},
    "forward_remote_invocations": {"import": {"procedures": ["*"]}},
}
AT: Final = "workers[0].realms[0].rlinks"


def linked(*links: Any) -> dict[str, Any]:
    return node(WEB, realms=[{**REALM, "rlinks": list(links)}])


def with_endpoint(**changes: Any) -> dict[str, Any]:
    return {**LINK, "transport": {**TRANSPORT, "endpoint": {**ENDPOINT, **changes}}}


def test_one_link_becomes_an_uplink_whose_key_stays_out_of_the_file(tmp_path: Path) -> None:
    (tmp_path / "key.priv").write_text(f"Crossbar.io node private key\n\nprivate-key-ed25519: {KEY}\n")
    settings, notes = converted(tmp_path, linked({**LINK, "realm": "office"}), UPLINK_PRIVATE_KEY=KEY)
    everything = {"topics": ["*"], "procedures": ["*"]}
    assert settings["uplinks"] == [
        {
            "urls": ["ws://hub.example.com:9000/links"],
            "realm": "realm1",
            "remote_realm": "office",
            "authid": "ship1",
            "private_key": {"env": "UPLINK_PRIVATE_KEY"},
            "export": everything,
            "import": everything,
        }
    ]
    assert "narrow its patterns" in "".join(notes) and "UPLINK_PRIVATE_KEY" in "".join(notes)
    assert examine(tmp_path / "config.json").settings.uplinks[0].private_key == KEY


@pytest.mark.parametrize("flag", FLAGS)
def test_each_flag_becomes_its_list(flag: str) -> None:
    (uplink,) = convert(linked({**LINK, **dict.fromkeys(FLAGS, False), flag: True}), Relocation()).settings["uplinks"]
    assert {key: uplink[key] for key in ("export", "import") if key in uplink} == FLAGS[flag]


def test_tls_and_variables_are_kept() -> None:
    tls = {"hostname": "hub", "ca_certificates": ["ca.pem"], "certificate": "ship.pem", "key": "ship.key"}
    conversion = convert(linked(with_endpoint(port="$PORT", tls=tls)), Relocation(Path("/node")))
    (uplink,) = conversion.settings["uplinks"]
    assert uplink["urls"] == [{"env": "wss://hub:${PORT}/links"}]
    assert uplink["tls"] == {"ca": ["/node/ca.pem"], "certificate": "/node/ship.pem", "key": "/node/ship.key"}
    assert any("hostname: replaces `host`" in note for note in conversion.different)


@pytest.mark.parametrize(
    ("link", "cause"),
    [
        ({**LINK, "exclude_authid": ["guest"]}, "has no `exclude_authid`"),
        ({**LINK, **dict.fromkeys(FLAGS, False)}, "forwards nothing"),
        ({"realm": "realm1", "transport": TRANSPORT}, "set `authid`"),
        ({**LINK, "transport": {**TRANSPORT, "endpoint": {"type": "unix", "path": "sock"}}}, "of type tcp"),
    ],
)
def test_a_link_that_no_uplink_can_replace_is_missing(link: Any, cause: str) -> None:
    conversion = convert(linked(link), Relocation())
    assert "uplinks" not in conversion.settings
    (note,) = conversion.missing
    assert note.startswith(f"{AT}[0]: is left out") and cause in note


def test_without_its_key_a_node_starts_alone_and_warns(tmp_path: Path) -> None:
    (tmp_path / "config.json").write_text(json.dumps(linked(LINK)))
    loaded = examine(tmp_path / "config.json")
    assert loaded.settings.uplinks == ()
    assert any("key.priv cannot be read" in warning for warning in loaded.warnings)


@pytest.mark.parametrize("link", [{**LINK, "forward_local_event": False}, with_endpoint(tsl={"hostname": "hub"})])
def test_a_misspelt_key_is_an_error(tmp_path: Path, link: Any) -> None:
    (tmp_path / "config.json").write_text(json.dumps(linked(link)))
    result = run(tmp_path / "config.json")
    assert result.exit_code == 1 and "is unknown here" in result.stderr


def test_a_mesh_gets_the_advice_of_a_cluster() -> None:
    between_workers = linked(LINK)
    between_workers["workers"] += node({**WEB, "endpoint": {**TCP, "port": 9000}})["workers"]
    for data in (linked(LINK, with_endpoint(port=9001)), between_workers):
        conversion = convert(data, Relocation())
        assert "uplinks" not in conversion.settings
        assert any(note.startswith(f"{AT}: ") and "as one cluster" in note for note in conversion.missing)


@pytest.mark.parametrize(("more", "protocols"), [({}, None), ({"anonymous": {"type": "static"}}, ["rawsocket"])])
def test_the_dialed_router_admits_uplinks(tmp_path: Path, more: Any, protocols: Any) -> None:
    principals = {"ship1": {"realm": "realm1", "role": "rlink", "authorized_keys": [KEY]}}
    auth = {"cryptosign": {"type": "static", "principals": principals}, **more}
    realm = {**REALM, "roles": [ROLE, {**ROLE, "name": "rlink"}]}
    settings, notes = converted(tmp_path, node({"type": "rawsocket", "endpoint": TCP, "auth": auth}, realms=[realm]))
    assert any("roles[1]: admits uplinks, and so cannot share a registration" in note for note in notes)
    assert [role.get("relay") for role in settings["realms"][0]["roles"]] == [None, True]
    assert settings["listeners"][0].get("protocols") == protocols, "no browser gets an anonymous login"
