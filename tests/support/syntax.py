"""Find statements in Python source code, much faster than with `ast.walk`."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final

_BLOCKS: Final = ("body", "handlers", "orelse", "finalbody", "cases")  # the fields that can contain statements


def statements_in(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the statements of a module or a statement, at any depth. Skip the expressions."""
    for block in _BLOCKS:
        for child in getattr(node, block, ()):
            yield child
            yield from statements_in(child)


@cache
def imports_of(file: Path) -> tuple[ast.Import | ast.ImportFrom, ...]:
    """Return a file's import statements. Parsing is slow, so all tests share the result."""
    statements = statements_in(ast.parse(file.read_text()))
    return tuple(node for node in statements if isinstance(node, ast.Import | ast.ImportFrom))
