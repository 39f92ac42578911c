"""Give each listener that has `paths` a web server, and own the threads and programs that the paths share."""

# ruff: noqa: PLC0415 - `wampha check` imports this module, and needs no server

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

from twisted.internet import defer

from wampha.config.components import startup_problems
from wampha.config.paths import ArchivePath, PathSettings, ResourcePath, StaticPath, WsgiPath
from wampha.config.private_files import PrivateFiles
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.extensions.interface import Extension
from wampha.names.urls import shown_url
from wampha.system.threads import stop_all
from wampha.system.zip_archive import ArchiveError, ZipArchive

_FILES_LISTED: Final = 8  # maximum number of files to list in a warning


class WebExtension(Extension):
    """The web servers of a process. Only a restart adds or removes a path."""

    _is_built = False

    @staticmethod
    def check(document: Document, settings: Settings) -> None:
        """Warn about unusable directories, archives and programs. They may appear or change at any time."""
        private = PrivateFiles.named(document.files) | PrivateFiles.of(settings)
        for index, listener in enumerate(settings.listeners):
            for at, path in enumerate(listener.paths):
                for key, message in _problems(path, private):
                    document.warn(("listeners", index, "paths", at, key), message)

    def prepare(self, settings: Settings) -> Callable[[], None]:
        return (lambda: None) if self._is_built else partial(self._build, settings)

    def _build(self, settings: Settings) -> None:
        from wampha.extensions.web.context import SharedByPaths
        from wampha.extensions.web.server import WebServer

        self._shared = SharedByPaths(self.host, settings)
        self._is_built = True
        for section, listener in zip(settings.listeners, self.host.listeners.configured, strict=True):
            if section.paths:
                server = WebServer(section, listener.service, listener.path_services, self._shared)
                listener.serve_http(server.choose, has_longpoll=any(path.type == "longpoll" for path in section.paths))

    def start(self) -> None:
        self.host.reactor.callWhenRunning(self._shared.programs.start)

    def stop(self) -> defer.Deferred[Any]:
        stop_all(self._shared.thread_pools)
        return self._shared.programs.stop()

    def status(self) -> dict[str, Any]:
        return {"programs": self._shared.programs.status()}


def _problems(path: PathSettings, private: PrivateFiles) -> Iterator[tuple[str, str]]:
    """Yield (setting's key, message) for each file or directory that a path cannot use, or should not serve."""
    if isinstance(path, WsgiPath | ResourcePath):
        yield from startup_problems(path)
    elif isinstance(path, ArchivePath):
        yield from _archive_problems(path)
    elif isinstance(path, StaticPath) and (message := _directory_problem(path.directory, private)):
        yield "directory", message


def _directory_problem(directory: str, private: PrivateFiles) -> str | None:
    if not os.path.isdir(directory):
        return f"the directory {directory} does not exist; requests get HTTP 404 until it does"
    if not (names := private.inside(directory)):
        return None
    more = f" and {len(names) - _FILES_LISTED} more" if len(names) > _FILES_LISTED else ""
    return (
        f"contains files of the node: {', '.join(names[:_FILES_LISTED])}{more}. The node hides these, but "
        "serves all other files there. Move the web pages to a separate directory"
    )


def _archive_problems(settings: ArchivePath) -> Iterator[tuple[str, str]]:
    file = settings.archive
    if settings.origin is not None and not os.path.exists(file):
        yield "archive", f"{file} does not exist; the node downloads it from {shown_url(settings.origin)} at startup"
        return
    try:
        archive = ZipArchive(file, settings.folder, settings.sha256)
    except ArchiveError as error:
        yield error.key, f"{file} {error}; requests get HTTP 503 until this is fixed"
        return
    if archive.left_out:
        yield "archive", f"{file} {archive.unreadable}"
