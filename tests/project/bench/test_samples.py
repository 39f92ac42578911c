"""Profiling samples attribute a process's time to the right code."""

from __future__ import annotations

import json
import subprocess
import sys
from collections import Counter
from pathlib import Path

from bench.costs import samples
from wampha.ledger import raft
from wampha.system import twisted_internals

ROOT = Path(__file__).parents[3]


def test_a_script_is_sampled_where_it_works(tmp_path: Path) -> None:
    script = tmp_path / "script.py"
    script.write_text("import sys, time\nassert sys.argv[1:] == ['x']\nwhile time.process_time() < 0.6:\n    pass\n")
    command = [sys.executable, "-m", "bench.costs.sampler", str(tmp_path / "samples"), str(script), "x"]
    subprocess.run(command, cwd=ROOT, check=True)
    counts = {(file, line): count for file, line, _, count in json.loads((tmp_path / "samples").read_text())}
    here = sum(count for (file, _), count in counts.items() if file == str(script))
    assert here > sum(counts.values()) / 2


def test_a_line_that_asks_the_system_is_not_its_files() -> None:
    source = Path(twisted_internals.__file__)
    lines = source.read_text().splitlines()
    sends = next(number for number, line in enumerate(lines, 1) if "socket.send(" in line)
    found = Counter({(str(source), sends, "write"): 5, (str(source), 1, "write"): 3, (raft.__file__, 1, "tick"): 2})
    cells = samples.row("burst", found).split(" | ")
    assert cells[2:] == ["system calls 50%, transport 30%, ledger 20%", "`write` 80%, `tick` 20% |"]
