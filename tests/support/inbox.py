"""A copy of the inbox example on free ports, and its users in a browser."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, Final, Literal

from tests.chaos.proxy import End, Line, Proxy, Send
from tests.support.browser import Page, browser
from tests.support.commands import LIMIT_S, environment
from tests.support.nodes import eventually
from tests.support.ports import free_ports

ROOT: Final = Path(__file__).parents[2]
EXAMPLE: Final = ROOT / "examples/inbox"
ANN, BOB = "ann.smith@example.com", "bob@example.com"
PAGE, BACKEND, PROVIDER, NODES = "5173", "8000", "8090", ("8081", "8082", "8083")
_PORTS: Final = (PAGE, BACKEND, PROVIDER, *NODES, "9180", "9181", "9182")
_USERS: Final = "[...document.querySelectorAll('nav bdi')].map(each => each.textContent)"
_ROWS: Final = "[...document.querySelectorAll('.messages li:not(.draft)')]"
# Send the page's connections through the user's line, and record all that the page ever shows.
_PRELUDE: Final = """
WebSocket = class extends WebSocket {
  constructor(url, protocols) { super(%s[url] ?? url, protocols); }
};
Math.random = () => 0.5; // keeps the order of the URLs
window.shown = { states: [], users: [], rows: [], problems: [] };
window.describe = (row) => [row.className, row.querySelector("bdi").textContent, row.lastChild.textContent];
{
  const known = new WeakSet();
  const note = (list, value) => value?.length && String(list.at(-1)) !== String(value) && list.push(value);
  new MutationObserver(() => {
    note(shown.states, document.getElementById("status")?.textContent);
    note(shown.problems, document.querySelector(".bad")?.textContent);
    const users = %s;
    note(shown.users, users.length || !shown.users.length ? users : ["nobody"]);
    for (const row of %s) if (!known.has(row) && known.add(row)) shown.rows.push(describe(row));
  }).observe(document, { subtree: true, childList: true, characterData: true });
}
"""


class Example:
    """The command of `make inbox`, in a copy of its files."""

    def __init__(self, directory: Path, *, leave_s: int = 10) -> None:
        while (ports := free_ports(len(_PORTS)))[-1] - ports[0] != len(ports) - 1:
            pass  # the nodes' ports follow each other
        self.ports: Final = dict(zip(_PORTS, ports, strict=True))  # documented port -> real port
        self.directory: Final = directory
        self.temporary: Final = directory / "tmp"
        self.temporary.mkdir()
        copy = directory / "examples/inbox"
        shutil.copytree(EXAMPLE, copy, ignore=shutil.ignore_patterns("node_modules", "dist", "__pycache__"))
        (directory / ".venv").symlink_to(sys.prefix)
        (directory / ".venv-inbox").symlink_to(ROOT / ".venv-inbox")
        (copy / "node_modules").mkdir()  # Vite writes its cache here
        for package in (EXAMPLE / "node_modules").glob("[!.]*"):
            (copy / "node_modules" / package.name).symlink_to(package)
        for name in ("dev/run.sh", "config.yaml", ".env", "vite.config.ts"):
            text = re.sub(
                rf"\b({'|'.join(_PORTS)})\b", lambda port: str(self.ports[port[0]]), (copy / name).read_text()
            )
            (copy / name).write_text(text.replace("leave_s: 10", f"leave_s: {leave_s}"))
        with (copy / "config.yaml").open("a") as config:
            config.write(f"monitoring: {{endpoint: 'tcp:{self.ports['9180']}'}}\n")

    def start(self, **variables: str) -> subprocess.Popen[bytes]:
        variables = environment(TMPDIR=str(self.temporary), NODE_DISABLE_COMPILE_CACHE="1", **variables)
        with (self.directory / "output").open("wb") as output:
            command = self.directory / "examples/inbox/dev/run.sh"
            self._process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=output, env=variables
            )
        return self._process

    def type(self, command: str) -> None:
        self._process.stdin.write(f"{command}\n".encode())
        self._process.stdin.flush()

    def _serves(self) -> bool:
        try:
            return "Ctrl-C" in self.output() and self.backend_node() != "None" and bool(self.request(PAGE, "/"))
        except OSError:
            return False

    @contextmanager
    def running(self, **variables: str) -> Iterator[None]:
        """Run the command, and end it as Ctrl-C does."""
        with self.start(**variables) as process:
            try:
                eventually(lambda: self._serves() or process.poll(), 2 * LIMIT_S, "a start", self.output, poll_s=0.2)
                assert process.poll() is None, self.output()
                yield
            except BaseException:
                for log in self.temporary.glob("*/*.log"):
                    shutil.copy(log, self.directory)
                raise
            finally:
                process.send_signal(signal.SIGINT)
        assert process.returncode == 0, self.output()

    def output(self) -> str:
        return (self.directory / "output").read_text()

    def url(self, port: str, path: str = "/") -> str:
        return f"http://127.0.0.1:{self.ports[port]}{path}"

    def request(self, port: str, path: str, data: bytes | None = None, **options: Any) -> bytes:
        with urllib.request.urlopen(urllib.request.Request(self.url(port, path), data, **options), None, 15) as answer:
            return bytes(answer.read())

    def announce(self, text: str, key: str = "") -> None:
        headers = {"X-API-Key": key or re.findall(r"X-API-Key: (\w+)", self.output())[0]}
        headers["Content-Type"] = "application/json"
        self.request(BACKEND, "/announcement", json.dumps({"text": text}).encode(), headers=headers, method="PUT")

    def backend_node(self) -> str:
        return str(json.loads(self.request(BACKEND, "/health"))["node"])


class Network:
    """A user's network. `deaf` loses the answers on earlier connections. `cut` holds all data, like TCP."""

    def __init__(self) -> None:
        self.state: Literal["up", "deaf", "cut"] = "up"
        self.address = 0  # after a change, the earlier connections stay open and never carry anything again


class _Line(Line):
    """The way from a user's network to one node."""

    def __init__(self, port: int, network: Network) -> None:
        super().__init__(port)
        self._network: Final = network

    async def forward(self, source: End, send: Send) -> None:
        network = self._network
        address, is_heard = network.address, network.state == "deaf" or not source.is_server
        while True:
            data = b""
            with suppress(OSError):  # a cut holds a reset too
                data = await source.reader.read(1 << 16)
            while network.state == "cut" or network.address != address:
                await asyncio.sleep(0.02)
            if not data:
                return
            if is_heard or network.state == "up":
                await send(data)


class User:
    """A user's tab."""

    def __init__(self, name: str, page: Page, line: Network, example: Example) -> None:
        self.name: Final = name
        self.page: Final = page
        self.line: Final = line
        self._example: Final = example

    def open(self, width: int, height: int, *, dark: bool = False) -> None:
        self.page.show(self._example.url(PAGE), width, height, dark=dark)
        self.page.wait_for("!!document.getElementById('login')", LIMIT_S)

    def log_in(self) -> None:
        self.page.wait_for("!document.getElementById('login').click()", LIMIT_S)
        self.page.wait_for("document.title === 'Development provider' && !!document.forms[0].elements.name", LIMIT_S)
        self.page.value(f"document.forms[0].elements.name.value = {json.dumps(self.name)}; document.forms[0].submit()")
        self.node()

    def node(self, *, other_than: str = "") -> str:
        """Wait until the page is connected, and return the node name that it shows."""
        shown = "document.getElementById('status').textContent.match(/^Connected to (.*)/)[1]"
        return str(self.page.wait_for(f"{shown} !== '{other_than}' && {shown}", LIMIT_S))

    def sees(self, *users: str) -> None:
        self.page.wait_for(f"String({_USERS}) === {json.dumps(','.join(users))}", LIMIT_S)

    def choose(self, name: str) -> None:
        """Choose the recipient with the keyboard."""
        self.page.call("Page.bringToFront")
        self.page.value(f"document.querySelector('[title=\"Write to {name}\"]').focus()")
        self._press_enter()

    def write(self, text: str) -> None:
        """Type into the field that has the focus, and press Enter."""
        self.page.call("Input.insertText", text=text)
        self._press_enter()

    def _press_enter(self) -> None:
        for kind in ("keyDown", "keyUp"):
            self.page.call("Input.dispatchKeyEvent", type=kind, key="Enter", text="\r", windowsVirtualKeyCode=13)

    def rows(self, last: str) -> list[list[str]]:
        """Wait for the stored message with the text `last`. Return each row's direction, other user and text."""
        self.page.wait_for(f"{_ROWS}.some(row => row.lastChild.textContent === {json.dumps(last)})", LIMIT_S)
        return list(self.page.value(f"{_ROWS}.map(describe)"))

    def token(self) -> dict[str, Any]:
        """Return the provider's last answer, with `access_token` and `expires_at`."""
        key = "Object.keys(sessionStorage).find(key => key.startsWith('oidc.user:'))"
        return dict(self.page.value(f"JSON.parse(sessionStorage[{key}])"))


@contextmanager
def users(example: Example) -> Iterator[list[User]]:
    """Yield two tabs. Ann's page tries node1 first, and Bob's node2."""
    with Proxy() as proxy, ExitStack() as stack:
        tab, opened = stack.enter_context(browser(example.directory)), []
        ports = [example.ports[node] for node in NODES]
        for first, name in enumerate((ANN, BOB)):
            line, page = Network(), stack.enter_context(tab())
            proxies = [proxy.run(_Line(port, line)).port for port in ports[first:] + ports[:first]]
            urls = {f"ws://127.0.0.1:{a}/ws": f"ws://127.0.0.1:{b}/ws" for a, b in zip(ports, proxies, strict=True)}
            page.call("Page.addScriptToEvaluateOnNewDocument", source=_PRELUDE % (json.dumps(urls), _USERS, _ROWS))
            opened.append(User(name, page, line, example))
        yield opened
