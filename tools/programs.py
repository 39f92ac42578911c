"""List or run the programs of a table, for `make faults`, `make bench` and `make release-check`.

A row has these keys:

* `run`: the words after `python -m`.
* `small`, `full`: further arguments for each size. Without `small`, the program has one size.
* `record`: the full size gets `--record NAME`, unless the caller adds arguments, which would change its figures.
* `needs`: make targets that must be up to date first.
* `skips`: the program passes its arguments to pytest. It fails if it skips a test that CI may not skip.
* `about`: the description, if the first sentence of the module's docstring does not fit.
"""

from __future__ import annotations

import argparse
import ast
import shlex
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final, TextIO

from tools.results import CheckoutError, Results

ROOT: Final = Path(__file__).resolve().parents[1]
SIZES: Final = ("small", "full")


@dataclass(frozen=True)
class Program:
    """A row of a table."""

    run: str
    small: str | None = None
    full: str = ""
    record: bool = False
    needs: str = ""
    skips: bool = False
    about: str = ""

    def arguments(self, size: str) -> list[str]:
        """Return the words after `python -m`."""
        return shlex.split(f"{self.run} {self.small if size == 'small' and self.small is not None else self.full}")

    def source(self) -> Path:
        """Return the file that runs. For pytest, that is the last argument, which may be a directory."""
        module, *arguments = self.run.split()
        if module == "pytest":
            return ROOT / arguments[-1]
        path = ROOT / module.replace(".", "/")
        return path / "__main__.py" if path.is_dir() else path.with_suffix(".py")

    def description(self) -> str:
        """Return one line that says what the program does."""
        text = self.about or ast.get_docstring(ast.parse(self.source().read_text())) or ""
        return text.partition("\n")[0].partition(": `python")[0].partition(". ")[0].removesuffix(".")


def read(table: Path) -> dict[str, Program]:
    """Return a table's programs by name."""
    return {name: Program(**row) for name, row in tomllib.loads(table.read_text()).items()}


def run(programs: dict[str, Program], size: str, arguments: Sequence[str]) -> list[str]:
    """Run the programs in sequence, and return the names of those that failed."""
    failed = []
    for name, program in programs.items():
        words = [*program.arguments(size), *arguments]
        if program.record and size == "full" and not arguments:
            words += ["--record", name]
        if not _passes(name, program, words):
            failed.append(name)
    return failed


def resume(programs: dict[str, Program], results: Results) -> list[str]:
    """Run the programs that have not passed yet, and return the names of those that failed. Raises CheckoutError."""
    for name, program in programs.items():
        if results.has_passed(name):
            continue
        print(f"== {name} is running; see {results.log(name)}", file=sys.stderr, flush=True)
        began = time.monotonic()
        with results.log(name).open("a") as log:
            has_passed = _passes(name, program, program.arguments("full"), log)
        results.add(name, has_passed=has_passed, duration_s=time.monotonic() - began)
    return [name for name in programs if not results.has_passed(name)]


def _passes(name: str, program: Program, words: Sequence[str], log: TextIO | None = None) -> bool:
    """Prepare and run a program. Return True if it passed. Its output goes to `log`, if that is given."""
    print(f"== {name}: python -m {shlex.join(words)}", file=log, flush=True)
    if program.needs and _call(["make", "--silent", *program.needs.split()], log) != 0:
        return False
    command = [sys.executable, "-m", *words]
    if not program.skips:
        return _call(command, log) == 0
    with tempfile.TemporaryDirectory() as directory:
        skipped = f"{directory}/skipped"
        if _call([*command, f"--skipped={skipped}"], log) != 0:
            return False
        return _call(["env", "CI=true", sys.executable, "-m", "tests.support.skips", skipped], log) == 0


def _call(command: Sequence[str], log: TextIO | None) -> int:
    """Run a command. Ctrl-C and SIGTERM reach it too, and it gets the time to stop its nodes."""
    process = subprocess.Popen(command, cwd=ROOT, stdout=log, stderr=log)

    def terminate(number: int, _frame: object) -> None:
        process.terminate()
        sys.exit(128 + number)

    before = signal.signal(signal.SIGTERM, terminate)
    try:
        return process.wait()
    finally:
        signal.signal(signal.SIGTERM, before)
        process.wait()


def main(argv: Sequence[str]) -> int:
    """Return 1 if a program failed. The arguments after `--` go to each program."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--size", choices=SIZES, default="full")
    parser.add_argument("--results", type=Path, metavar="DIRECTORY", help="keep results, and repeat no passed program")
    parser.add_argument("table", type=Path)
    parser.add_argument("names", nargs="+", metavar="NAME", help="a name, a pattern such as 'mqtt-*', all, or list")
    end = argv.index("--") if "--" in argv else len(argv)
    options = parser.parse_args(argv[:end])
    programs = read(options.table)
    if options.names == ["list"]:
        width = max(map(len, programs))
        for name, program in programs.items():
            print(f"{name:{width}}  {program.description()}" + " (one size)" * (program.small is None))
        return 0
    chosen: dict[str, Program] = {}
    for pattern in options.names:
        found = {name: each for name, each in programs.items() if pattern == "all" or fnmatchcase(name, pattern)}
        if not found:
            parser.error(f"{options.table} has no program named {pattern!r}; choose from {', '.join(programs)}")
        chosen |= found
    if any(each.record for each in chosen.values()) and any(word.startswith("--record") for word in argv[end:]):
        parser.error("only the full size without further arguments records figures; leave out --record")
    arguments = argv[end + 1 :]
    if options.results:
        if options.size != "full" or arguments:
            parser.error("only the full size without further arguments counts as a result; leave out --results")
        results = Results(options.results, checkout=options.table.parent)
        failed = resume(chosen, results)
        print(results.summary(programs), flush=True)
    else:
        failed = run(chosen, options.size, arguments)
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return int(bool(failed))


if __name__ == "__main__":
    try:
        sys.exit(main(sys.argv[1:]))
    except CheckoutError as error:
        sys.exit(f"wampha: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
