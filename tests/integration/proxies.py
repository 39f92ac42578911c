"""Find real proxies, configure them from the manual's examples, and connect through them."""

from __future__ import annotations

import os
import re
import shutil
import socket
import ssl
from typing import Final

import pytest

from tests.support.releases import ROOT
from tests.support.wampclient import WAIT_S

PAGE: Final = "".join(
    (ROOT / f"docs/{name}.md").read_text() for name in ("operate/load-balancers", "reference/proxies")
)


def program(name: str) -> str:
    """Return the path of the program from Debian's package."""
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        pytest.skip(f"{name} is missing; on Debian: make container-tools")
    return found


def shown(title: str, changes: dict[str, str]) -> str:
    """Return the example from a section of the guide, with replaced addresses."""
    found = re.search(rf"^## {title}\n.*?^```\w*\n(.*?)^```$", PAGE, flags=re.MULTILINE | re.DOTALL)
    assert found is not None
    text = found[1]
    for before, after in changes.items():
        assert before in text
        text = text.replace(before, after)
    return text


def to_loopback(nodes: dict[str, int]) -> dict[str, str]:
    """Return replacements for the node addresses in the guide."""
    return {f"10.1.0.1{number}:8080": f"127.0.0.1:{port}" for number, port in enumerate(nodes.values())}


def answers(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def line(port: int, address: str, *, tls: bool = False) -> socket.socket:
    """Return a connection from this address."""
    made = socket.create_connection(("127.0.0.1", port), WAIT_S, (address, 0))
    if not tls:
        return made
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context.wrap_socket(made, server_hostname="localhost")
