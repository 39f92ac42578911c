"""What must hold where a node has several workers: they can share its ports, and each has one for other nodes."""

from __future__ import annotations

import platform
from collections.abc import Iterator
from typing import Any, Final

from wampha.config.consistency import EACH, select
from wampha.config.endpoints import PORT_MAX, bind_address
from wampha.config.yaml_document import Document, PathInFile

KEY: Final = ("node", "workers")
_FEWEST: Final = 2  # if the machine says how many


def report(document: Document) -> None:
    """Note what is in the way of several workers; the document asks for them."""
    _, given = next(select(document.data, *KEY))
    count = int(given) if str(given).isdecimal() else _FEWEST
    for path, sentence in (
        *_platform(),
        *_data_dir(document.data),
        *_listeners(document.data),
        *_cluster(document.data, count),
    ):
        document.report(path, sentence)


def _platform() -> Iterator[tuple[PathInFile, str]]:
    if platform.system() != "Linux":
        yield KEY, "should be 1 here: only Linux spreads clients over processes that share a port"


def _data_dir(data: Any) -> Iterator[tuple[PathInFile, str]]:
    for path, _ in select(data, "node", "data_dir"):
        yield path, "is for a node of one process; take it out, or let node.workers be 1"


def _listeners(data: Any) -> Iterator[tuple[PathInFile, str]]:
    for path, endpoint in select(data, "listeners", EACH, "endpoint"):
        if isinstance(endpoint, str) and not _port(endpoint) and not endpoint.startswith("unix:"):
            yield path, "cannot be shared by several workers (node.workers); name a port or path, as in tcp:8080"


def _cluster(data: Any, count: int) -> Iterator[tuple[PathInFile, str]]:
    for path, listen in select(data, "cluster", "listen"):
        if isinstance(listen, str) and not _port(listen):
            yield path, "should be a TCP port, as in tcp:8071: each worker but the first takes one behind it"
    voters = [address for _, address in select(data, "cluster", "voters", EACH, "address")]
    for path, advertise in select(data, "cluster", "advertise"):
        host, _, port = str(advertise).rpartition(":")
        if not port.isdecimal() or int(port) > PORT_MAX:
            continue  # reported as no address
        if int(port) + count - 1 > PORT_MAX:
            yield path, f"leaves no ports for the other workers (node.workers: {count}); take a lower one"
        for number in range(1, count):
            if (address := f"{host}:{int(port) + number}") in voters:
                yield path, f"is followed by {address}, which is a voter's and a worker of this node needs"


def _port(endpoint: str) -> int | None:
    """The TCP port that an endpoint names; None if it is of another kind, or cannot be read."""
    try:
        place = bind_address(endpoint)
    except ValueError:
        return PORT_MAX  # reported as no endpoint
    return None if place is None else place.port
