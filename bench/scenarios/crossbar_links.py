"""Two Crossbar.io nodes joined by a router-to-router link that forwards in both directions."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

from bench.rig.process import Server
from bench.rig.routers import Crossbar, output
from tests.support.nodes import REALM
from tests.support.ports import free_ports

NODES: Final = ("one", "two")
ROLE: Final = "rlink"  # Crossbar recognizes link sessions by this role name
# Generate a node's key as its first start would, and print the public key.
_KEY: Final = """
import sys
from crossbar.common.key import _maybe_generate_node_key, _parse_node_key
_maybe_generate_node_key(sys.argv[1])
print(_parse_node_key(sys.argv[1] + "/key.pub", private=False)["public-key-ed25519"])
"""


def nodes(crossbar: Crossbar, addresses: Sequence[str] = ("127.0.0.1", "127.0.0.1")) -> list[Server]:
    """Return both nodes. The first dials the second until it connects. Raises BenchError if they get no keys."""
    ports, made = dict(zip(NODES, free_ports(2), strict=True)), {name: crossbar.node() for name in NODES}
    # Without -P, the crossbar.py of this checkout would hide the real package.
    keys = {name: output(crossbar.python, "-Pc", _KEY, made[name].directory).split()[-1] for name in NODES}
    address_of = dict(zip(NODES, addresses, strict=True))
    for name, other in (NODES, NODES[::-1]):
        file = made[name].directory / "config.json"
        configuration = json.loads(file.read_text())
        worker = configuration["workers"][0]
        worker["transports"].append(_entrance(address_of[name], ports[name], other, keys[other]))
        realm = worker["realms"][0]
        for permission in realm["roles"][0]["permissions"]:  # links forward only messages that disclose their sender
            permission["disclose"] = {"caller": True, "publisher": True}
        realm["roles"].append({"name": ROLE, "permissions": realm["roles"][0]["permissions"]})
        realm["rlinks"] = [_link(name, address_of[other], ports[other])] if name == NODES[0] else []
        file.write_text(json.dumps(configuration, indent=2))
    return list(made.values())


def _entrance(address: str, port: int, peer: str, key: str) -> dict[str, Any]:
    """Return the transport that accepts the other node's link."""
    principal = {"realm": REALM, "role": ROLE, "authorized_keys": [key]}
    return {
        "type": "rawsocket",
        "endpoint": {"type": "tcp", "port": port, "interface": address},
        "serializers": ["cbor"],
        "auth": {"cryptosign": {"type": "static", "principals": {peer: principal}}},
    }


def _link(name: str, address: str, port: int) -> dict[str, Any]:
    """Return a realm's link to the other node's transport."""
    return {
        "id": f"link_of_{name}",
        "realm": REALM,
        "authid": name,
        "transport": {
            "type": "rawsocket",
            "endpoint": {"type": "tcp", "host": address, "port": port},
            "url": f"rs://{address}:{port}",
            "serializer": "cbor",
        },
    }
