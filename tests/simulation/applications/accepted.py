"""The applications that today's code may serve worse than a release, each as the price of a larger gain."""

from __future__ import annotations

# The release's version -> seed -> the kind of loss, and the gain that it pays for.
ACCEPTED: dict[str, dict[int, str]] = {}
