"""The result of one client in one scenario."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Outcome:
    """A client's time without events and calls; None if it never recovered."""

    seconds: float | None
    remark: str = ""
    said: tuple[str, ...] = ()  # the last output of a program that did not recover

    def __str__(self) -> str:
        told = "never" if self.seconds is None else f"{self.seconds:.1f} s"
        return f"{told}, {self.remark}" if self.remark else told
