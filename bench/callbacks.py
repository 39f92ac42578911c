"""Count the constructor parameters in `wampha/` that take a function: `python -m bench.callbacks [--list]`.

A parameter counts if its annotation contains `Callable`, an alias of `Callable`, or a protocol with `__call__`.
Fields of data classes count too, because they are parameters of the generated constructor.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path


def _names(annotation: ast.expr | None) -> set[str]:
    return {node.id for node in ast.walk(annotation) if isinstance(node, ast.Name)} if annotation else set()


def _function_types(tree: ast.Module) -> Iterator[str]:
    """Yield the names that a module defines for function types."""
    for node in tree.body:
        match node:
            case ast.Assign([ast.Name(name)], ast.Subscript(ast.Name("Callable"))):
                yield name
            case ast.AnnAssign(ast.Name(name), _, ast.Subscript(ast.Name("Callable"))):
                yield name
            case ast.ClassDef(name, [ast.Name("Protocol")], body=body):
                if any(isinstance(each, ast.FunctionDef) and each.name == "__call__" for each in body):
                    yield name


def _parameters(cls: ast.ClassDef) -> Iterator[tuple[str, ast.expr | None]]:
    generated = bool(cls.decorator_list) or any(
        ast.unparse(base).endswith(("NamedTuple", "Struct")) for base in cls.bases
    )
    for node in cls.body:
        if isinstance(node, ast.FunctionDef) and node.name == "__init__":
            yield from ((each.arg, each.annotation) for each in (*node.args.args, *node.args.kwonlyargs))
        elif generated and isinstance(node, ast.AnnAssign) and "init=False" not in ast.unparse(node):
            yield ast.unparse(node.target), node.annotation


def find(package: Path) -> Iterator[str]:
    """Yield one line for each such parameter."""
    trees = {path: ast.parse(path.read_text()) for path in sorted(package.rglob("*.py"))}
    defined = {
        ".".join(path.relative_to(package.parent).with_suffix("").parts): set(_function_types(tree))
        for path, tree in trees.items()
    }
    for path, tree in trees.items():
        types = {"Callable", *_function_types(tree)}
        for node in ast.walk(tree):
            if isinstance(node, ast.ImportFrom):
                types |= {
                    each.asname or each.name for each in node.names if each.name in defined.get(node.module or "", ())
                }
        for cls in (node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)):
            yield from (
                f"{path}:{cls.lineno}: {cls.name}({name})"
                for name, annotation in _parameters(cls)
                if _names(annotation) & types
            )


if __name__ == "__main__":
    found = list(find(Path("wampha")))
    print(*(found if "--list" in sys.argv else ()), f"{len(found)} constructor parameters take a function", sep="\n")
