"""A copy of the chat example on free ports, and its users in a browser."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from examples.nodes import CHAT
from tests.support import warm
from tests.support.browser import Page
from tests.support.commands import LIMIT_S, environment
from tests.support.nodes import eventually
from tests.support.ports import free_ports

PASSWORDS: Final = {"alice": "wonderland", "bob": "builder", "guest": "guest"}
_JOINED: Final = "joined chat as backend"
_PORTS: Final = ("8080", "8081", "8082", "8083", "8071", "8072", "8073", "9181", "9182", "9183")


class Chat:
    """A copy of examples/chat outside the checkout."""

    def __init__(self, directory: Path, example: Path = CHAT) -> None:
        self.directory: Final = Path(shutil.copytree(example, directory / "my chat"))
        self.ports: Final = dict(zip(_PORTS, free_ports(len(_PORTS)), strict=True))  # documented port -> real port
        self._log: Final = directory / "chat.log"
        for file in (self.directory / "config.yaml", self.directory / "cluster.py"):
            file.write_text(re.sub("|".join(_PORTS), lambda port: str(self.ports[port[0]]), file.read_text()))
        with (self.directory / "config.yaml").open("a") as config:
            config.write(f"monitoring: {{endpoint: 'tcp:{self.ports['9181']}:interface=127.0.0.1'}}\n")

    @contextmanager
    def running(self, program: str, *arguments: str) -> Iterator[None]:
        """Run a program in the copy, and wait for the backend. A plain name means a program of this environment."""
        command = [str(Path(sys.executable).parent / program), *arguments]
        with (
            self._log.open("wb") as log,
            warm.Popen[bytes](command, cwd=self.directory, stdout=log, stderr=log, env=environment()) as process,
        ):
            try:
                eventually(lambda: _JOINED in self.log(), LIMIT_S, "the backend starts", self.log)
                yield
            finally:
                process.terminate()

    def log(self) -> str:
        """Return the program's output and the logs of its nodes."""
        return "".join(file.read_text() for file in (self._log, *self.directory.glob("*.log")))

    def backend_node(self) -> str:
        """Return the name of the cluster node whose backend joined last."""
        logs = {file.stem: file.read_text().splitlines() for file in self.directory.glob("*.log")}
        joins = [(line, name) for name, lines in logs.items() for line in lines if _JOINED in line]
        return max(joins)[1]  # a line starts with its time

    def url(self, node: str) -> str:
        return f"http://127.0.0.1:{self.ports['808' + node[-1]]}/"

    def signal(self, node: str, number: signal.Signals) -> None:
        (pid,) = re.findall(rf"^{node}: page .* pid (\d+)$", self.log(), flags=re.MULTILINE)
        os.kill(int(pid), number)


class User:
    """The chat in one browser tab."""

    def __init__(self, page: Page) -> None:
        self.page: Final = page

    def log_in(self, name: str, password: str | None = None) -> None:
        self.page.wait_for("!!document.getElementById('login').onsubmit", LIMIT_S)
        self._submit("login", user=name, password=password or PASSWORDS[name])

    def say(self, text: str) -> None:
        self._submit("compose", text=text)

    def node(self, *, other_than: str = "") -> str:
        """Wait until the page is connected, and return the node name that it shows."""
        shown = "document.getElementById('status').textContent.match(/^Connected to (.*)/)[1]"
        return str(self.page.wait_for(f"{shown} !== '{other_than}' && {shown}", LIMIT_S))

    def messages(self, last: str) -> list[str]:
        """Wait for the stored message with the text `last`, and return all messages as `author: text`."""
        stored = "[...document.querySelectorAll('li:not(.draft) p')]"
        self.page.wait_for(f"{stored}.some(p => p.textContent === {json.dumps(last)})", LIMIT_S)
        line = "li => li.firstChild.textContent + ': ' + li.lastChild.textContent"
        return list(self.page.value(f"[...document.querySelectorAll('li')].map({line})"))

    def _submit(self, form: str, **fields: str) -> None:
        self.page.value(f"""{{
            const form = document.getElementById("{form}");
            for (const [name, value] of Object.entries({json.dumps(fields)})) form.elements[name].value = value;
            form.requestSubmit();
        }}""")
