"""Run a node that keeps 100 bytes for each session, outside any container: `leaky_node.py twistd ARGUMENTS`."""

from __future__ import annotations

from typing import Any

from census import run_node

from wampha.routing.sessions.session import Session


def plant_leak() -> None:
    create = Session.__init__
    kept = b""

    def create_and_leak(session: Session, *args: Any, **kwargs: Any) -> None:
        nonlocal kept
        kept += bytes(100)
        create(session, *args, **kwargs)

    Session.__init__ = create_and_leak


if __name__ == "__main__":
    plant_leak()
    run_node()
