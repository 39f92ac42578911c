"""Compare Wampha with Crossbar.io, NATS and Mosquitto in one scenario."""

from __future__ import annotations

import resource
from collections.abc import Iterable, Sequence
from importlib import import_module
from typing import Final

from bench.rig.brokers import REFERENCES, Mosquitto, Nats, program
from bench.rig.command import SHORT, Report, new_parser, run_benchmark
from bench.rig.errors import BenchError
from bench.rig.routers import CROSSBAR_VENV, Crossbar, Router, Wampha
from bench.scenarios.recorder import Recorder
from bench.scenarios.setup import FAILOVER_CASES, Setup
from tests.chaos.namespaces import end_on_signals

NAMES: Final = ("availability", "container_size", "failover", "high_load", "ram", "scaling_calls", "scaling_out")
FILES_MIN: Final = 12_500  # 10,000 sessions with one socket here and one in the router, plus a reserve


def _crossbar(record: Recorder, *, short: bool) -> list[Router]:
    """Return Crossbar.io, or record why it is missing."""
    present: list[Router] = []
    try:
        if short and not CROSSBAR_VENV.exists():
            raise BenchError(f"{CROSSBAR_VENV} is missing")
        present.append(crossbar := Crossbar())
        record.report.software.append(crossbar.version())
    except BenchError as error:
        record.absent(Crossbar.name, str(error).splitlines()[0])
    return present


def _brokers(record: Recorder, references: Iterable[Nats | Mosquitto]) -> list[Router]:
    """Return the available brokers, and record the reason for each missing one."""
    present: list[Router] = []
    for reference in references:
        if program(reference.name):
            present.append(reference)
            record.report.software.append(reference.version())
        else:
            record.absent(reference.name, f"on Debian: apt-get install {reference.name}")
    return present


def run(argv: Sequence[str], report: Report) -> int:
    """Measure one scenario. If a part fails, the others still run."""
    parser = new_parser(__doc__)
    parser.add_argument("name", choices=NAMES)
    parser.add_argument("--short", action="store_true", help=SHORT)
    parser.add_argument("--cases", nargs="+", choices=FAILOVER_CASES, default=FAILOVER_CASES, help="of failover")
    options = parser.parse_args(argv)
    if 0 <= (files := resource.getrlimit(resource.RLIMIT_NOFILE)[0]) < FILES_MIN:
        raise BenchError(f"This process may open {files} files, and needs {FILES_MIN}: raise the limit (ulimit -Hn).")
    end_on_signals()
    record = Recorder(report)
    if options.name == "scaling_out":  # the others form no cluster
        peers = _brokers(record, [Nats()])
    elif options.name == "scaling_calls":
        peers = []
    elif options.name == "failover" and set(options.cases) <= {"short-timeouts", "bystanders"}:
        peers = []  # these cases run only Wampha, so they need not install Crossbar.io
    elif options.name == "failover":
        peers = _crossbar(record, short=options.short) + _brokers(record, [Nats()])
    else:
        peers = _crossbar(record, short=options.short) + _brokers(record, REFERENCES)
    setup = Setup(options.short, Wampha(), peers, options.cases)
    import_module(f"bench.scenarios.{options.name}").measure(setup, record)
    return 0


if __name__ == "__main__":
    run_benchmark(run)
