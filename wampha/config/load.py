"""From a YAML file to `Settings`, or to a list of all that is wrong with it. Nothing else in wampha reads YAML."""

from __future__ import annotations

import contextlib
import itertools
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from wampha.cluster import authorities
from wampha.cluster.encryption import link_context
from wampha.config import access_warnings, consistency, error_messages, lookalikes, precedence
from wampha.config.archives import flaws
from wampha.config.components import Program, obstacles
from wampha.config.crossbar.file import NAMES, is_node, is_node_file
from wampha.config.paths import ArchivePath, ResourcePath, StaticPath, WsgiPath
from wampha.config.private_files import PrivateFiles
from wampha.config.schema import Settings
from wampha.config.tls import ClusterTls, Tls
from wampha.config.yaml_document import Document, PathInFile, is_open, plain, read
from wampha.errors import ConfigError
from wampha.memory import uncollected
from wampha.tls import CertificateError, out_of_date
from wampha.transport.tls import context_of

_PROGRAMS: Final = ("wsgi", "resource")  # the types of paths behind which programs run
_FILES: Final = ("directory", "archive")  # keys of what is served
_NAMED: Final = 8  # files that one warning names
_NOT_TEXT: Final = ("int_type", "float_type", "bool_type")  # what a text may stand for: of a reference, or in quotes


class Loaded(NamedTuple):
    """What a configuration file says."""

    settings: Settings
    warnings: tuple[str, ...] = ()  # what can be used, but is hardly meant; as the problems of a ConfigError
    files: frozenset[Path] = frozenset()  # the file and those that it names, certificates too
    remarks: tuple[str, ...] = ()  # what is good to know, and nothing to mend
    private: PrivateFiles = PrivateFiles()  # never served; includes `files`


def load(path: str | os.PathLike[str], environment: Mapping[str, str] = os.environ) -> Settings:
    """The settings of `examine`."""
    return examine(path, environment).settings


def examine(path: str | os.PathLike[str], environment: Mapping[str, str] = os.environ) -> Loaded:
    """Read and check a configuration file.

    `environment` is what `{env: NAME}` refers to; `{file: path}` starts at the folder of the configuration file.
    Raises ConfigError with every problem of the file, each as `file:line:column: path: sentence`.
    """
    path = Path(path)
    with uncollected():
        try:
            document = read(path, environment)
        except ConfigError:
            if is_node_file(path):  # JSON may have what YAML does not take
                raise ConfigError([_of_crossbar(path)]) from None
            raise
        if is_node(document.data):
            raise ConfigError([_of_crossbar(path)])
        return check(document, path.parent)


def _of_crossbar(path: Path) -> str:
    named = "" if path.name in NAMES else f" --config {path.name}"
    return (
        f"{path}: this is the configuration of a Crossbar.io node; start it by: wampha start --cbdir {path.parent}"
        f"{named}, or make it one of wampha's by: wampha convert crossbar-config"
    )


def check(document: Document, folder: Path, *, converted: bool = False) -> Loaded:
    """The settings in a document, whose relative paths start at `folder`; raises ConfigError like `examine`.

    `converted`: it was just made of another router's, so nobody has used it with an earlier release.
    """
    document.data = _placed(document, folder)
    settings = _validate(document)
    private = PrivateFiles.named(document.files)
    consistency.report(document)
    lookalikes.report(document, variables=not converted)
    if settings is not None:
        if settings.node.workers != 1:
            from wampha.config import workers  # noqa: PLC0415 - most nodes are one process

            workers.report(document)
        _try_certificates(document, settings)
        if not converted:
            precedence.report(document, settings)
        for section, program in _programs(settings):
            for key, sentence in obstacles(program):
                document.warn((*section, key), sentence)
        private |= PrivateFiles.of(settings)
        _try_directories(document, settings, private)
        _try_archives(document, settings)
    document.raise_problems()
    assert settings is not None
    access_warnings.report(document, settings)  # it needs consistent settings
    return Loaded(settings, document.warning_lines(), files=frozenset(document.files), private=private)


def _programs(settings: Settings) -> Iterator[tuple[PathInFile, Program]]:
    """All that runs beside the node, with the place of its section."""
    for index, component in enumerate(settings.components):
        yield ("components", index), component
    for index, listener in enumerate(settings.listeners):
        for at, path in enumerate(listener.paths):
            if isinstance(path, WsgiPath | ResourcePath):
                yield ("listeners", index, "paths", at), path


def development() -> Settings:
    """Return the settings of a node without configuration: loopback only, one realm, everybody may do everything."""
    everything = {"uri": "*", "allow": {"call": True, "register": True, "publish": True, "subscribe": True}}
    return Settings.model_validate(
        {
            "node": {"drain": {"spread_s": 0.0, "answer_s": 0.2, "deadline_s": 3.0}},  # Ctrl-C ends it soon
            "realms": ({"name": "realm1", "roles": ({"name": "anonymous", "permissions": (everything,)},)},),
            "listeners": ({"endpoint": "tcp:8080:interface=127.0.0.1", "auth": {"anonymous": {"role": "anonymous"}}},),
        },
        strict=True,
    )


def _placed(document: Document, folder: Path) -> Any:
    """Return the data with the paths of certificates and folders as seen from the folder of the configuration file."""
    data = document.data
    for section, given in consistency.select(data, "listeners", consistency.EACH, "paths", consistency.EACH):
        if isinstance(given, dict):
            data = _replaced(data, section, _path_placed(given, folder))
    for path, name in list(consistency.select(data, "node", "data_dir")):
        if isinstance(name, str) and name:
            data = _replaced(data, path, str(folder.absolute() / name))
    sections = (
        consistency.select(data, "listeners", consistency.EACH, "tls"),
        consistency.select(data, "cluster", "tls"),
    )
    for section, given in itertools.chain(*sections):
        for key in ("certificate", "key", "client_ca", "ca"):
            if isinstance(given, dict) and isinstance(given.get(key), str):
                document.files.add(folder / given[key])
                data = _replaced(data, (*section, key), str(folder / given[key]))
        for key in ("chain_certificates", "client_ca"):
            for path, name in list(consistency.select(data, *section, key, consistency.EACH)):
                if isinstance(name, str):
                    document.files.add(folder / name)
                    data = _replaced(data, path, str(folder / name))
    for section, given in consistency.select(data, "components", consistency.EACH):
        if isinstance(given, dict):
            placed = _component_placed(given, folder)
            document.files.update(_certificates_of(placed.get("router")))
            data = _replaced(data, section, placed)
    return data


def _path_placed(given: dict[str, Any], folder: Path) -> dict[str, Any]:
    if given.get("type") in _PROGRAMS:
        return _component_placed(given, folder)
    files = {key: str(folder / given[key]) for key in _FILES if isinstance(given.get(key), str) and given[key]}
    return given | files


def _component_placed(given: dict[str, Any], folder: Path) -> dict[str, Any]:
    """The section of a program, which runs in the folder of the configuration file unless it names another one.

    Its folders begin at the root: the program is where the node is not.
    """
    placed, folder = dict(given), folder.absolute()
    if isinstance(given.get("file"), str):
        placed["file"] = str(folder / given["file"])
    if isinstance(given.get("directory", ""), str) and given.get("directory") != "":
        placed["directory"] = str(folder / given.get("directory", ""))
    for key in ("python_path", "watch"):
        if isinstance(folders := given.get(key), tuple):
            placed[key] = tuple(str(folder / each) if isinstance(each, str) else each for each in folders)
    if isinstance(router := given.get("router"), dict):
        placed["router"] = _router_placed(router, folder)
    return placed


def _router_placed(given: dict[str, Any], folder: Path) -> dict[str, Any]:
    placed: dict[str, Any] = {
        key: str(folder / given[key]) for key in ("certificate", "key") if isinstance(given.get(key), str)
    }
    if isinstance(files := given.get("ca"), tuple):
        placed["ca"] = tuple(str(folder / each) if isinstance(each, str) else each for each in files)
    return given | placed


def _certificates_of(router: Any) -> Iterator[Path]:
    """The files of a component that shows a certificate of its own."""
    if isinstance(router, dict):
        ca = router.get("ca")
        given = (router.get("certificate"), router.get("key"), *(ca if isinstance(ca, tuple) else ()))
        yield from (Path(each) for each in given if isinstance(each, str))


def _try_directories(document: Document, settings: Settings, private: PrivateFiles) -> None:
    """Warn if a served directory is missing, or contains files of the node."""
    for index, listener in enumerate(settings.listeners):
        for at, path in enumerate(listener.paths):
            if not isinstance(path, StaticPath):
                continue
            key = ("listeners", index, "paths", at, "directory")
            if not os.path.isdir(path.directory):
                document.warn(
                    key, f"there is no folder {path.directory}; until there is one, requests are answered by 404"
                )
            elif names := private.inside(path.directory):
                more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
                document.warn(
                    key,
                    f"has files of the node in it: {', '.join(names[:_NAMED])}{more}. These are not served, but other "
                    "files beside them are. Give the pages their own directory",
                )


def _try_archives(document: Document, settings: Settings) -> None:
    """An archive is none of the node's files: it may come later, and change at any time."""
    for index, listener in enumerate(settings.listeners):
        for at, path in enumerate(listener.paths):
            if isinstance(path, ArchivePath):
                for key, sentence in flaws(path):
                    document.warn(("listeners", index, "paths", at, key), sentence)


def _try_certificates(document: Document, settings: Settings) -> None:
    for index, listener in enumerate(settings.listeners):
        if listener.tls:
            with _reported(document, ("listeners", index, "tls")):
                context_of(listener.tls)
                _warn_of_files(document, ("listeners", index, "tls"), listener.tls)
    if settings.cluster and settings.cluster.tls:
        with _reported(document, ("cluster", "tls")):
            link_context(settings.cluster.tls, settings.node.name)
            _warn_of_files(document, ("cluster", "tls"), settings.cluster.tls)
            if sentence := authorities.warning(settings):
                document.warn(("cluster", "tls", "ca"), sentence)


@contextlib.contextmanager
def _reported(document: Document, section: PathInFile) -> Iterator[None]:
    """Report a certificate that cannot be used at its key in the section."""
    try:
        yield
    except CertificateError as error:
        document.report((*section, error.key), str(error))


def _warn_of_files(document: Document, section: PathInFile, tls: Tls | ClusterTls) -> None:
    chain = tls.chain_certificates if isinstance(tls, Tls) else ()
    for key, path in (("certificate", tls.certificate), *(("chain_certificates", each) for each in chain)):
        if sentence := out_of_date(path, time.time()):
            document.warn((*section, key), sentence)
    with contextlib.suppress(OSError), Path(tls.key).open("rb") as file:
        if is_open(file):
            document.warn((*section, "key"), consistency.everybody_reads(tls.key))


def _validate(document: Document) -> Settings | None:
    """Return the settings, or note in the document what the schema says against it."""
    try:
        return Settings.model_validate(document.data, strict=True)
    except ValidationError as error:
        document.data = _typed(document.data, error.errors())
    try:
        return Settings.model_validate(document.data, strict=True)
    except ValidationError as error:
        error_messages.report(document, error.errors())
        return None


def _typed(data: Any, errors: Iterable[ErrorDetails]) -> Any:
    """Return the data with texts read as numbers or booleans where the schema wants such."""
    for error in errors:
        if error["type"] in _NOT_TEXT and isinstance(error["input"], str):
            data = _replaced(data, error_messages.in_file(error["loc"]), plain(error["input"]))
    return data


def _replaced(data: Any, path: PathInFile, value: Any) -> Any:
    """Return a copy of nested data in which `path` holds `value`."""
    if not path:
        return value
    if isinstance(data, tuple):
        return tuple(_replaced(item, path[1:], value) if index == path[0] else item for index, item in enumerate(data))
    return {**data, path[0]: _replaced(data[path[0]], path[1:], value)}


class ConfigFile:
    """A configuration file that is read again and again, with what it named the last time."""

    def __init__(self, path: str | os.PathLike[str], read: Callable[[Path], Loaded] = examine) -> None:
        """`read` is `examine`, or what does the same for files of another form."""
        self.files: frozenset[Path] = frozenset((Path(path),))
        # It only grows: a file stays secret when a reload drops it, and some settings apply until a restart.
        self.private = PrivateFiles.named(self.files)
        self._path: Final = Path(path)
        self._read: Final = read

    def read(self) -> Loaded:
        """As `examine`."""
        try:
            loaded = self._read(self._path)
        except ConfigError as error:
            self.files = self.files | error.files
            self.private |= PrivateFiles.named(error.files)
            raise
        self.files = loaded.files
        self.private |= loaded.private
        return loaded

    def transformed(self, change: Callable[[Loaded], Loaded]) -> ConfigFile:
        """The same file, of which `change` makes something else whenever it was read."""
        seen = ConfigFile(self._path, lambda path: change(self._read(path)))
        seen.files, seen.private = self.files, self.private
        return seen
