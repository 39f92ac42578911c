"""`make` prefers the system's optimized Python, but only if it can install all packages."""

import pytest

from tools.python import choose


@pytest.mark.parametrize(
    ("options", "status", "is_chosen"),
    [("", 0, True), ("'--enable-optimizations'", 0, False), ("", 1, False), ("", None, False)],
    ids=["unoptimized", "optimized", "no venv or headers", "no such version"],
)
def test_the_python_of_the_system_replaces_only_an_unoptimized_one(tmp_path, options, status, is_chosen):
    system = tmp_path / "python"
    if status is not None:
        system.write_text(f"#!/bin/sh\nexit {status}\n")
        system.chmod(0o755)
    assert choose("own", options, system) == (str(system) if is_chosen else "own")
