"""Run a script under a sampling CPU profiler: `python -m bench.costs.sampler FILE SCRIPT ARGUMENTS`.

Each kernel tick of CPU time (4 or 10 ms) counts the current Python line. Time in C code counts for the calling line.
FILE holds the counts so far as JSON: [[file, line, function, samples], ...].
"""

from __future__ import annotations

import itertools
import json
import runpy
import signal
import sys
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import Final

EVERY_S: Final = 0.001  # the kernel rounds this up to one tick
KEPT_AFTER: Final = 10  # samples between writes of the file


def main(file: Path, script: str) -> None:
    """Run the script as `__main__`, and sample it."""
    counts: Counter[tuple[str, int, str]] = Counter()
    numbers = itertools.count(1)
    writing = False

    def sample(_: int, frame: FrameType | None) -> None:
        nonlocal writing
        if frame is None or writing:  # do not count the sampler's own work
            return
        counts[frame.f_code.co_filename, frame.f_lineno or 0, frame.f_code.co_qualname] += 1
        if next(numbers) % KEPT_AFTER == 0:
            writing = True
            new = file.with_suffix(".new")
            new.write_text(json.dumps([[*place, count] for place, count in counts.items()]))
            new.replace(file)
            writing = False

    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, EVERY_S, EVERY_S)
    try:
        runpy.run_path(script, run_name="__main__")
    finally:  # a timer signal without its handler would kill Python during shutdown
        signal.setitimer(signal.ITIMER_PROF, 0)


if __name__ == "__main__":
    _, kept, program, *rest = sys.argv
    sys.argv[:] = [program, *rest]
    main(Path(kept), program)
