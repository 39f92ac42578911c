"""`docs/guide/clients.md`: what each client library lives through."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.clients.crowd import ROUTER
from tests.clients.results import Results
from tests.clients.scenarios import SCENARIOS, Scenario
from tests.clients.ways import LIBRARIES, WAYS, Way

PAGE: Final = Path(__file__).parents[2] / "docs/guide/clients.md"
_INTRODUCTION: Final = """\
# A day in the life of a client

Unmodified client libraries, each with the small program that its documentation teaches (`tests/clients/programs`), and
what happens to them in the course of a day. A number is the longest time for which the program was without events and
calls, that of the fault included; nobody helped. The row *the service itself* shows for how long nobody could have been
served. The configuration is the default one, and so are the libraries' settings; which of them to change for programs
that nobody watches: [quickstart](quickstart.md).
"""
_COLUMNS: Final = """\
* **60 s of silence**: how long the event and the call after it took.
* **SIGTERM and start**, **`kill -9` and start**: one node, which starts again at once. A node that stops waits 5 s for
  clients that do not close their side, and xconn over RawSocket does not: it has a node of its own there.
* **rolling restart of three nodes**, **SIGSTOP for 7 s**: a cluster behind one address. New connections go to the nodes
  that serve; before SIGSTOP all clients are at the node that it hits.
* **network cut for 40 s**: nothing gets through in either direction, and no side is told.
* **authenticator restarts**: the node is started again, the program that lets clients in by their tickets 3 s later.
* **20 MB read slowly**: 200 events come within 12 s, and the program takes 0.2 s for each. How long after the last one
  the next event was answered; a library with threads of its own reads on meanwhile.
* **GOODBYE and HELLO**: the program leaves the realm and joins it again.
"""
_OTHERS: Final = """\
Not in the table, since they cannot be installed beside today's libraries: wampy 1.1.0 for Python (demands `attrs`
20.3.0), aiowamp 0.1.1 (needs `websockets` 8.1, and connects by RawSocket only) and beltway2 0.1.0 (needs Python 3.12;
its acknowledged PUBLISH fails in the library). In environments of their own they work. wamp3py speaks a protocol of its
own.

### In other languages

autobahn-cpp of Debian 12 works over RawSocket and WebSocket, with logins by ticket and WAMP-CRA. Against Debian's
msgpack it compiles with `-DMSGPACK_DEFAULT_API_VERSION=1`. It does not connect again by itself.

These were built from their sources, those for Java and Rust from a shortened copy. They did all that they can with
three nodes, and outlived 70 s of silence, a restart and `kill -9`:

| library | over | mind |
| --- | --- | --- |
| autobahn-java with Netty, without its conveniences | WebSocket; JSON, CBOR | [1] |
| nexus 3 for Go | WebSocket, RawSocket; JSON, MessagePack, CBOR | it does not connect again by itself |
| Thruway for PHP, without Pawl below it | WebSocket; JSON | its RawSocket lacks the opening handshake of WAMP |
| wamp_async for Rust, without tokio-tungstenite below it | WebSocket; JSON, MessagePack | [2] |
| wamp_client 0.2 for Ruby | WebSocket; JSON | with `FayeWebSocket`, start it again after `wampha kill` |

[1] Take 18.3.1 or later: earlier ones cannot read small ids, as a cluster of several nodes gives them. It closes the
connection over a message above 128 KiB, unless `setMaxFramePayloadSize` of its `TransportOptions` allows it. It does
not connect again by itself.

[2] Do not take its RawSocket: when it has much to do, it forgets what it has half read, and loses the connection. It
does not connect again by itself.

These were not run. A node understands what their source sends, and the other way round, if you mind this:

| library | mind |
| --- | --- |
| wampcc for C++ | over RawSocket choose one serializer: offering JSON and MessagePack it asks for CBOR |
| jawampa | for messages above 64 KiB, set `withMaxFramePayloadLength` of its `NettyWampConnectionConfig.Builder` |
| CppWAMP, WampSharp | |
"""


def page(results: Results) -> str:
    """The whole page."""
    table = [*_table(results), "", _COLUMNS, *_remarks(), ""]
    return "\n".join([_INTRODUCTION, *table, *_libraries(results), "", _OTHERS, *_runs(results)]) + "\n"


def _table(results: Results) -> Iterator[str]:
    yield "| library | transport | " + " | ".join(scenario.title for scenario in SCENARIOS) + " |"
    yield "| --- | --- |" + " --- |" * len(SCENARIOS)
    service = [results.outcome(scenario.name, ROUTER) for scenario in SCENARIOS]
    yield "| *the service itself* | | " + " | ".join("-" if each is None else str(each) for each in service) + " |"
    for way in WAYS:
        cells = (_cell(results, scenario, way) for scenario in SCENARIOS)
        yield f"| {way.library.title} | {way.transport}, {way.serializer} | {' | '.join(cells)} |"


def _cell(results: Results, scenario: Scenario, way: Way) -> str:
    if way.why_not(scenario.name):
        return f"no [{1 + _reasons().index(way.why_not(scenario.name))}]"
    outcome = results.outcome(scenario.name, way.name)
    if outcome is None:
        return "**not tried**"
    told = f"**{outcome}**" if outcome.seconds is None else str(outcome)
    helped = scenario.loses_connections and not way.library.by_itself
    return f"{told} \\*" if helped else told


def _reasons() -> list[str]:
    return list(dict.fromkeys(why for library in LIBRARIES for why in library.cannot.values()))


def _remarks() -> Iterator[str]:
    yield "\\* The library does not connect again by itself; its program did, a second after the loss."
    for number, reason in enumerate(_reasons(), 1):
        yield f"\n[{number}] {reason}"


def _libraries(results: Results) -> Iterator[str]:
    yield "## Libraries"
    yield ""
    yield "| library | package | its program |"
    yield "| --- | --- | --- |"
    for library in LIBRARIES:
        package = f"`{library.package}` {results.versions.get(library.name, '')}"
        yield f"| {library.title} | {package} | `tests/clients/programs/{library.program}` |"


def _runs(results: Results) -> Iterator[str]:
    yield "## Runs"
    yield ""
    yield "`load` is that of the machine in the minute before the end of the run; `+` after a commit: with changes."
    yield ""
    yield "| command | date | commit | machine | load |"
    yield "| --- | --- | --- | --- | --- |"
    for run in results.runs.values():
        command = " ".join(["python -m tests.clients", *run["arguments"]])
        machine = f"{run['cores']} cores, {run['memory_gib']} GiB, Python {run['python']}"
        yield f"| `{command}` | {run['date'][:16]} | {run['commit']} | {machine} | {run['load'][0]} |"


def write(results: Results) -> None:
    """Write the page."""
    PAGE.write_text(page(results))
