"""Lookups at an unresponsive DNS server time out quickly, so that they do not block later ones."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.chaos.namespaces import Host, Network
from wampha.links.resolver import LOOKUP_TIMEOUT_S, LOOKUPS_MAX

ROOT = Path(__file__).parents[2]
LOOK_UP = """
import socket, threading, time
from twisted.internet import reactor
from wampha.links.resolver import limit_lookups
from wampha.base.metrics import Counters

def ask():
    began = time.monotonic()
    try:
        socket.getaddrinfo("node2.peers.test", 8071)
    except OSError:
        print(time.monotonic() - began)

limit_lookups(reactor, Counters())
asking = threading.Thread(target=ask)
asking.start()
asking.join()
"""


@pytest.fixture
def host() -> Iterator[Host]:
    """Yield a host whose DNS server never answers."""
    with Network("a") as network:
        host = network["a"]
        host.use_name_service(host.address)
        with host.inside():
            mute = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        with mute:
            mute.bind((host.address, 53))
            yield host


def test_dns_lookups_time_out_before_they_reach_the_limit(host: Host) -> None:
    ran = subprocess.run(
        ["ip", "netns", "exec", host.namespace, sys.executable, "-c", LOOK_UP],
        env={name: value for name, value in os.environ.items() if name != "RES_OPTIONS"},
        cwd=ROOT,
        check=True,
        capture_output=True,
        text=True,
    )
    # A dialer starts at most one lookup every LOOKUP_TIMEOUT_S.
    assert float(ran.stdout) < LOOKUP_TIMEOUT_S * LOOKUPS_MAX
