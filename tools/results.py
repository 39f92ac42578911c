"""Keep the results of `tools/programs.py`, so that an interrupted run can continue.

Each git tree has its own directory. So a result counts only for the same files, including the manual, which tests read.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Collection
from dataclasses import asdict, dataclass
from datetime import timedelta
from pathlib import Path
from typing import Final


class CheckoutError(Exception):
    """A result would not belong to one commit. The message says what to do."""


@dataclass(frozen=True)
class Attempt:
    """A program's run that was not interrupted."""

    has_passed: bool
    duration_s: float


class Results:
    """The attempts and logs for a checkout's current commit."""

    def __init__(self, directory: Path, *, checkout: Path) -> None:
        """Raise CheckoutError if the checkout differs from its commit, because some programs test a clone."""
        self._checkout: Final = checkout
        if changes := self._changes():
            raise CheckoutError(f"A result counts only for committed code. Commit or remove these changes:\n{changes}")
        self._directory: Final = directory / self._tree()
        self._directory.mkdir(parents=True, exist_ok=True)

    def log(self, name: str) -> Path:
        """Return the file for the output of all attempts of a program."""
        return self._directory / f"{name}.log"

    def has_passed(self, name: str) -> bool:
        return any(attempt.has_passed for attempt in self._attempts(name))

    def add(self, name: str, *, has_passed: bool, duration_s: float) -> None:
        """Store an attempt. Raises CheckoutError if the code has changed meanwhile."""
        if self._changes() or self._tree() != self._directory.name:
            raise CheckoutError(f"The checkout changed while {name} ran, so its result does not count. Run it again.")
        with self._record(name).open("a") as file:
            print(json.dumps(asdict(Attempt(has_passed, duration_s))), file=file)

    def summary(self, names: Collection[str]) -> str:
        """Return one line for each program."""
        width = max(map(len, names))
        return "\n".join(f"{name:{width}}  {self._outcome(name)}" for name in names)

    def _outcome(self, name: str) -> str:
        attempts = self._attempts(name)
        if not attempts:
            return "NOT RUN"
        duration = timedelta(seconds=round(attempts[-1].duration_s))
        if not self.has_passed(name):
            return f"FAILED after {duration}; see {self.log(name)}"
        if len(attempts) > 1:
            return f"passed in {duration}, but only in attempt {len(attempts)}; see {self.log(name)}"
        return f"passed in {duration}"

    def _record(self, name: str) -> Path:
        return self._directory / f"{name}.jsonl"

    def _attempts(self, name: str) -> list[Attempt]:
        if not self._record(name).exists():
            return []
        return [Attempt(**json.loads(line)) for line in self._record(name).read_text().splitlines()]

    def _changes(self) -> str:
        return self._git("status", "--porcelain", "--untracked-files=normal")

    def _tree(self) -> str:
        return self._git("rev-parse", "--short=12", "HEAD^{tree}")

    def _git(self, *arguments: str) -> str:
        done = subprocess.run(["git", *arguments], cwd=self._checkout, capture_output=True, text=True, check=False)
        if done.returncode:
            raise CheckoutError(f"Cannot identify the code. Run this in a git clone.\n{done.stderr.strip()}")
        return done.stdout.rstrip()
