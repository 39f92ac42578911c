"""Decide which files no web path may serve: the node's configuration, keys, state, logs and program code.

A file is compared by device and inode when it is requested. That covers links, and files that appear later.
"""

from __future__ import annotations

import os
import re
import site
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, fields
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Any, Final

from wampha.config.components import ComponentSettings
from wampha.config.paths import ResourcePath, WsgiPath
from wampha.config.schema import Settings
from wampha.system.supported import comparable_name

_PYTHON: Final = re.compile(r".*\.(py[cow]?|so)|__pycache__", re.DOTALL | re.IGNORECASE)
# The node's names in `data_dir` and `run_dir`. They matter only if such a directory is itself the served one.
_STATE: Final = re.compile(
    r"journal(\.(damaged|former|incomplete|new|unused)\b.*)?|(status-history|(voter|lineage)\.json|restored)(\.new)?"
    r"|lock|segments|.*\.(incarnations|voters(\.new)?)|wampha-\w{8}|node\d+-of-\d+|worker-\d"
)
_COPY: Final = re.compile(r"[._~-]")  # follows the original's name in node.log.1, users.db-wal and config.yaml~
_NUMBERED: Final = re.compile(r"[._-]\d[\d_-]*(?=\.log)")  # as in node.1.log
_STEM_END: Final = re.compile(r"[._~ -]")  # as in config.old.yaml and "config (1).yaml"
_YAML: Final = (".yaml", ".yml")
_BEFORE_A_NAME: Final = re.compile(r"=|:///")  # as in --users=FILE and sqlite:///FILE
_NAME_LENGTH: Final = 1024  # longer strings are taken for data
# Each request looks up this many missing files of one program. Further ones are recognised by their name only.
_MISSING_WATCHED: Final = 32

_Identity = tuple[int, int]  # device and inode


@dataclass(frozen=True)
class PrivateFiles:
    """The files and directories that the web server must never serve. They need not exist yet."""

    files: frozenset[str] = frozenset()  # with their rotated and backup copies
    guesses: frozenset[str] = frozenset()  # strings given to programs, which may name a file later
    directories: frozenset[str] = frozenset()  # with everything below
    import_roots: frozenset[str] = frozenset()  # their Python files, if the served directory includes the root
    packages: frozenset[str] = frozenset()  # their Python files

    def __or__(self, other: PrivateFiles) -> PrivateFiles:
        return PrivateFiles(*(getattr(self, each.name) | getattr(other, each.name) for each in fields(self)))

    @classmethod
    def named(cls, files: Iterable[str | Path]) -> PrivateFiles:
        return cls(frozenset(map(str, files)))

    @classmethod
    def of(cls, settings: Settings) -> PrivateFiles:
        """Return the TLS keys, state directories and program files that `settings` name.

        The result does not include the configuration file itself.
        """
        node = settings.node
        cluster = settings.cluster
        files = [each.tls.key for each in (*settings.listeners, cluster) if each and each.tls]
        if node.data_dir:
            files.append(os.path.join(node.data_dir, "journal"))
        for entry in (*settings.listeners, settings.monitoring):
            if entry:
                files += re.findall(r":privateKey=([^:]+)", entry.endpoint)
        directories = [each for each in (node.data_dir, node.run_dir) if each]
        found = cls(frozenset(files), directories=frozenset(directories))
        for component in settings.components:
            found |= _of_program(component)
        for listener in settings.listeners:
            for path in listener.paths:
                if isinstance(path, WsgiPath | ResourcePath):
                    found |= _of_program(path)
        return found

    def inside(self, directory: str) -> list[str]:
        """Return the private directories and the existing private files in a directory, relative to it."""
        root = Path(os.path.realpath(directory))
        existing = [file for file in self.files if os.path.isfile(file)]
        places = [Path(os.path.realpath(each)) for each in (*self.directories, *existing)]
        return sorted({str(place.relative_to(root)) for place in places if place.is_relative_to(root)})

    @cached_property
    def by_name(self) -> Mapping[str, list[str]]:
        """The private paths, including program arguments that may name a file, grouped by base name."""
        paths: dict[str, list[str]] = {}
        for path in self.files | self.guesses:
            paths.setdefault(comparable_name(os.path.basename(path)), []).append(path)
        return paths


def _of_program(program: ComponentSettings | WsgiPath | ResourcePath) -> PrivateFiles:
    """Return the code files of a component or web program, and files named in its command, `environment` or `extra`."""
    return _code_of(program) | _named_by(program)


def _named_by(program: ComponentSettings | WsgiPath | ResourcePath) -> PrivateFiles:
    """Return the files that a program's command, `environment` and `extra` name, or may name later."""
    command = getattr(program, "command", None) or ()
    texts = (*command, *_strings(program.environment), *_strings(getattr(program, "extra", None)))
    names: dict[str, None] = {}  # an ordered set
    for text in texts:
        names[text] = None
        names[_BEFORE_A_NAME.split(text)[-1]] = None
    directory = program.directory or "."
    guesses = {os.path.normpath(os.path.join(directory, name)): name for name in names if name}
    files = {path for path in guesses if os.path.isfile(path)}
    if file := getattr(program, "file", None):
        files.add(file)
    missing = [path for path, name in guesses.items() if "." in name and path not in files]
    files.update(missing[:_MISSING_WATCHED])
    return PrivateFiles(files=frozenset(files), guesses=frozenset(guesses))


def _code_of(program: ComponentSettings | WsgiPath | ResourcePath) -> PrivateFiles:
    """Return the places from which a Python program may import its code."""
    directory = program.directory or "."
    command = getattr(program, "command", None) or ()
    modules = [name.rpartition(".")[0] for _, name in program.python_names]
    modules += [module for option, module in pairwise(command) if option == "-m"]
    if file := getattr(program, "file", None):
        scripts = [file]
    else:
        scripts = [os.path.join(directory, word) for word in command if word.endswith(".py")]
    if not modules and not scripts:
        return PrivateFiles()
    python_path = program.environment.get("PYTHONPATH", os.environ.get("PYTHONPATH", ""))
    roots = [directory, *program.python_path]
    roots += [os.path.dirname(os.path.realpath(script)) for script in scripts]
    roots += [os.path.join(directory, each) for each in python_path.split(os.pathsep)]
    sources = set()
    packages = set()
    for root in roots:
        for module in modules:
            parts = module.split(".")
            sources.add(os.path.join(root, *parts) + ".py")
            packages.add(os.path.join(root, parts[0]))
    return PrivateFiles(
        files=frozenset(sources),
        import_roots=frozenset((*roots, *site.getsitepackages())),
        packages=frozenset(packages),
    )


def _strings(value: Any) -> Iterator[str]:
    """Yield the strings in nested values that could be paths: printable, and not too long."""
    if isinstance(value, str):
        if len(value) <= _NAME_LENGTH and value.isprintable():
            yield value
    elif isinstance(value, Mapping):
        yield from _strings(list(value.values()))
    elif isinstance(value, tuple | list):
        for each in value:
            yield from _strings(each)


class PrivateFilter:
    """Recognises private files below a served directory. It caches what is on disk, so make one for each request."""

    def __init__(self, private: PrivateFiles, root: str) -> None:
        """`root` is the served directory, with all links resolved."""
        self._private: Final = private
        self._root: Final = Path(root)
        self._files: Final = _identities(private.files)
        self._directories: Final = _identities(private.directories)

    def hides(self, place: str, status: os.stat_result) -> bool:
        """Return True if the file or directory at `place`, a real path in the served directory, must not be served."""
        path = Path(place)
        if path == self._root:
            return False
        served = [path, *path.parents[: len(path.parts) - len(self._root.parts)]]  # up to the root, which is last
        if self._directories and self._is_state(served):
            return True
        if _PYTHON.fullmatch(path.name) and self._is_importable(path, served):
            return True
        if stat.S_ISDIR(status.st_mode):
            return False
        is_private_file = (status.st_dev, status.st_ino) in self._files
        return is_private_file or self._has_private_name(path) or self._is_yaml_variant(path)

    def _is_importable(self, path: Path, served: list[Path]) -> bool:
        """Return True if the path is below a served import root, or inside a program's package."""
        if _identities(served) & _identities(self._private.import_roots):
            return True
        return bool(_identities(path.parents) & _identities(self._private.packages))

    def _is_state(self, served: list[Path]) -> bool:
        """Return True if the requested path is inside the node's `data_dir` or `run_dir`.

        `served` lists the requested path and then its parents, up to the served directory. If the served directory is
        itself `data_dir` or `run_dir`, only the names that the node creates there count, such as `journal`.
        """
        candidates = served if is_state_name(served[-2].name) else served[:-1]
        return bool(self._directories & _identities(candidates))

    def _has_private_name(self, path: Path) -> bool:
        """Return True if the path is a private file or a backup beside it (`key.pem~`), or a rotated private log."""
        requested = comparable_name(path.name)
        name = _NUMBERED.sub("", requested)
        for end in (len(name), *(found.start() for found in _COPY.finditer(name))):
            original = name[:end]
            rest = name[end:]
            for known in self._private.by_name.get(original, ()):
                # Without an extension only numbers count: log.1 is a copy of log, and log.html is not.
                is_copy = not rest or "." in original or (rest[1:2].isdigit() and known in self._private.files)
                is_beside = _identities((os.path.dirname(known) or ".",)) & _identities((path.parent,))
                is_rotated_log = original.endswith(".log") and original != requested
                if is_copy and (is_beside or is_rotated_log):
                    return True
        return False

    def _is_yaml_variant(self, path: Path) -> bool:
        """Return True for a file such as `config.old.yaml` beside a private `config.yaml`.

        With other extensions, such a name is often public, as `app.min.js` is beside a program's `app.js`.
        """
        name = comparable_name(path.name)
        if not name.endswith(_YAML):
            return False
        originals = [name[: found.start()] + suffix for found in _STEM_END.finditer(name) for suffix in _YAML]
        known = [each for original in originals for each in self._private.by_name.get(original, ())]
        return bool(_identities(os.path.dirname(each) or "." for each in known) & _identities((path.parent,)))


def is_state_name(name: str) -> bool:
    """Return True if a node creates a file or directory with this name in its `data_dir` or `run_dir`."""
    return bool(_STATE.fullmatch(comparable_name(name)))


def _identities(paths: Iterable[str | Path]) -> set[_Identity]:
    found = set()
    for path in paths:
        with suppress(OSError, ValueError):  # missing, or not a valid path
            status = os.stat(path)
            found.add((status.st_dev, status.st_ino))
    return found
