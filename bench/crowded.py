"""Measure the cost of other clients' subscriptions: `python -m bench.crowded`.

On one node, a client subscribes to 10,000 topics and 1,000 wildcard patterns that the load does not match. The other
node has only the load. The method is that of `bench.pair`.
"""

import argparse
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

from bench.errors import run_program
from bench.pair import add_options, compare
from bench.routers import Wampha
from tests.support.wampclient import Session

TOPICS, PATTERNS = 10_000, 1_000


def subscriptions() -> Iterator[tuple[str, str]]:
    """Return (match policy, URI) for each subscription. Some patterns share a prefix with the load's topics."""
    for number in range(TOPICS):
        yield "exact", f"com.example.area{number % 100}.thing{number}"
    for number in range(PATTERNS):
        yield "wildcard", f"{'bench' if number % 10 == 0 else 'com'}..thing{number}.changed"


def crowd(port: int) -> Session:
    """Connect a client that holds all these subscriptions."""
    session = Session(port, "rawsocket")
    for match, topic in subscriptions():
        session.subscribe(topic, match=match)
    return session


def run(argv: Sequence[str]) -> int:
    """Compare a crowded node with an empty one."""
    parser = argparse.ArgumentParser(prog="python -m bench.crowded", description=__doc__)
    add_options(parser)
    parser.set_defaults(cases="p16,light,sub64")
    python = Path(sys.executable)
    heading = f"{TOPICS + PATTERNS:,} subscriptions / none"
    compare(Wampha(python), Wampha(python), parser.parse_args(argv), heading, prepare=crowd)
    return 0


if __name__ == "__main__":
    run_program(run)
