"""Test unmodified client libraries against faults, and write `docs/development/client-tests.md`.

    python -m tests.clients --record

Each scenario starts fresh nodes and runs fresh clients in parallel. The command takes about ten minutes. It needs root,
because clients and nodes run in network namespaces.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from pathlib import Path

from tests.chaos.namespaces import end_on_signals, why_impossible
from tests.clients.outcome import Outcome
from tests.clients.page import PAGE, write
from tests.clients.results import FILE, Results
from tests.clients.scenarios import PATIENCE_S, SCENARIOS, play
from tests.clients.ways import FEW, LIBRARIES, WAYS


def main() -> None:
    """Run the selected scenarios and print the results. Exit with 1 if a client did not recover."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [scenario.name for scenario in SCENARIOS]
    libraries = [library.name for library in LIBRARIES]
    parser.add_argument("--scenarios", nargs="+", choices=names, default=names, metavar="NAME", help=", ".join(names))
    parser.add_argument(
        "--libraries", nargs="+", choices=libraries, default=libraries, metavar="NAME", help=", ".join(libraries)
    )
    parser.add_argument("--few", action="store_true", help="one serializer for each transport of a library")
    parser.add_argument("--patience", type=float, default=PATIENCE_S, help="seconds for which a client is waited for")
    parser.add_argument("--record", action="store_true", help=f"keep the results in {FILE.name}, and write the page")
    arguments = parser.parse_args()
    if why := why_impossible():
        sys.exit(why)
    end_on_signals()
    results, lost = Results(), 0
    for scenario in SCENARIOS:
        if scenario.name not in arguments.scenarios:
            continue
        known = FEW if arguments.few else WAYS
        ways = [way for way in known if way.library.name in arguments.libraries and not way.why_not(scenario.name)]
        began = time.monotonic()
        print(f"== {scenario.name}: {scenario.title}, {len(ways)} clients", flush=True)
        outcomes: dict[str, Outcome] = {}
        for some in scenario.portions(ways):
            with tempfile.TemporaryDirectory() as folder:
                found = play([scenario], Path(folder), some, arguments.patience)[scenario.name]
            outcomes = {**found, **outcomes}  # keep the service's own outcome from the first batch
        for name, outcome in outcomes.items():
            print(f"{name:40} {outcome}" + "".join(f"\n    {line}" for line in outcome.said))
        lost += sum(outcome.seconds is None for outcome in outcomes.values())
        print(f"   took {time.monotonic() - began:.0f} s", flush=True)
        if arguments.record:
            results.record(scenario.name, outcomes, {way.library.name: way.library.version() for way in ways})
            write(results)
    if arguments.record:
        print(f"written: {PAGE}")
    sys.exit(f"{lost} clients did not come back" if lost else 0)


if __name__ == "__main__":
    main()
