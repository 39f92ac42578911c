"""Compare a plug-in with the same rule in a component.

One client sends acknowledged events, one at a time, to one node. The cases alternate in short rounds, so their ratios
hold on a busy machine. The CPU time is that of the node and its component together. No decision is cached.

The default module is the tests' own, which only scans its input. MODULE may be any whose `check` and `authorize`
accept an order, such as a template from examples/plugins that allows publishing without `cache`.
"""

import statistics
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import Server, cpu_s
from tests.support.nodes import START_S, eventually, free_ports
from tests.support.plugins import rules
from tests.support.wampclient import AnsweredError, Session

ORDER = ("com.shop.order", [], {"price": 3, "currency": "EUR"})
CASES = {  # realm -> description
    "fixed": "a fixed permission",
    "checked": "with a plug-in's payload check",
    "plugged": "a plug-in as authorizer",
    "hosted": "a component as authorizer",
}
COMPONENT = """
def create(config, controller=None):
    return lambda session, uri, action, options: action == "publish" and uri.startswith("com.shop.")
"""


def settings(port: int) -> dict[str, Any]:
    everything = {"uri": "*", "allow": {"publish": True, "register": True}}
    roles: dict[str, dict[str, Any]] = {
        "realm1": {"permissions": [everything]},  # for the readiness check
        "fixed": {"permissions": [everything]},
        "checked": {"permissions": [{**everything, "payload": "wampha.plugin.it.check"}]},
        "plugged": {"authorizer": "wampha.plugin.it.authorize"},
        "hosted": {"authorizer": "com.shop.authorize"},
    }
    backend = {"name": "backend", "permissions": [everything]}
    component = {"name": "rule", "create": "rule.create", "procedure": "com.shop.authorize", "role": "backend"}
    return {
        "plugins": [{"name": "it", "module": "it.wasm"}],
        "realms": [{"name": name, "roles": [{"name": "user", **role}, backend]} for name, role in roles.items()],
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": {"anonymous": {"role": "user"}}}],
        "components": [{**component, "realm": "hosted"}],
    }


def is_allowed(session: Session) -> bool:
    with suppress(AnsweredError):
        return bool(session.publish(*ORDER))
    return False


def measure(node: Server, rounds: int, count: int) -> dict[str, list[tuple[float, float]]]:
    """Return each round's median time and mean CPU time for one event, by case."""
    found: dict[str, list[tuple[float, float]]] = {realm: [] for realm in CASES}
    with ExitStack() as stack:
        sessions = {realm: stack.enter_context(node.session("rawsocket", realm=realm)) for realm in CASES}
        eventually(lambda: is_allowed(sessions["hosted"]), START_S, "the component answers", node.log)
        pids = node.pids()
        assert len(pids) > 1, "the component has its own process"
        for _ in range(rounds):
            for realm, session in sessions.items():
                took, used = [], cpu_s(pids)
                for _ in range(count):
                    began = time.perf_counter()
                    session.publish(*ORDER)
                    took.append(time.perf_counter() - began)
                found[realm].append((statistics.median(took), (cpu_s(pids) - used) / count))
    return found


def run(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("module", nargs="?", type=Path)
    parser.add_argument("--rounds", type=int, default=30)
    given = parser.parse_args(argv)
    (port,) = free_ports(1)
    node = Server("bench", port, settings(port))
    (node.directory / "rule.py").write_text(COMPONENT)
    (node.directory / "it.wasm").write_bytes(given.module.read_bytes() if given.module else rules())
    with node.serving():
        found = measure(node, given.rounds, 200)
    for realm, description in CASES.items():
        for case, rounds in zip(("time", "CPU"), zip(*found[realm], strict=True), strict=True):
            report.add(f"{description}, µs", [each * 1e6 for each in rounds], case=case)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
