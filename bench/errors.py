"""Error reporting for the benchmarks."""

import sys
from collections.abc import Callable, Sequence
from typing import NoReturn


class BenchError(Exception):
    """The benchmark cannot continue. The message says what to do."""


def run_program(run: Callable[[Sequence[str]], int]) -> NoReturn:
    """Call `run` with the command-line arguments, and exit with its status."""
    try:
        sys.exit(run(sys.argv[1:]))
    except BenchError as error:
        print(f"bench: {error}", file=sys.stderr)
        sys.exit(2)
