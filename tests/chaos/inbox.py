"""Run the inbox example in a browser through faults, and save screenshots: `python -m tests.chaos.inbox DIRECTORY`.

Two users write to each other all the time. After each fault, both must have shown every message once and in order, and
neither may ever have shown a leave. This takes three minutes, after `make lint` has installed the example's packages.
"""

from __future__ import annotations

import argparse
import base64
import json
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import jwt

from tests.support.commands import LIMIT_S
from tests.support.inbox import ANN, BOB, PROVIDER, Example, User, users
from tests.support.nodes import eventually

TOKEN_S: Final = 20
CUT_S: Final = 5
MARKUP: Final = "<img src=x onerror=alert(1)> & <b>bold</b> 😀"
_STREAM: Final = """window.count ??= 0; window.stream = setInterval(() => {
    document.forms[0].elements.text.value = `Message ${++count}`;
    document.forms[0].requestSubmit();
}, 200)"""


class Run:
    """The example with its two users. `check` takes a method that causes a fault."""

    def __init__(self, example: Example, ann: User, bob: User, shots: Path | None = None) -> None:
        self._example: Final = example
        self._ann, self._bob, self._both = ann, bob, (ann, bob)
        self._shots: Final = shots
        self._taken = 0

    def begin(self) -> None:
        self._ann.open(1040, 640)
        self._bob.open(390, 640, dark=True)
        self._screenshot("logged_out")
        for user in self._both:
            user.log_in()
        for user in self._both:
            user.sees(ANN, BOB)
            user.page.value("shown.users = shown.users.slice(-1)")
        self._screenshot("empty")
        for user, other in (self._both, self._both[::-1]):
            user.choose(other.name)
        self._bob.write(MARKUP)
        assert self._ann.rows(MARKUP) == [["received", BOB, MARKUP]]
        self._example.announce(MARKUP)
        self._ann.page.wait_for(f"document.getElementById('announcement').textContent === {json.dumps(MARKUP)}")
        self._screenshot("markup")

    def check(self, fault: Callable[[], None]) -> str:
        """Run a step while both users write, and check all that they have seen so far. Return a summary."""
        for user in self._both:
            user.page.value(_STREAM)
        time.sleep(1)
        fault()
        time.sleep(1)
        counts = {user.name: user.page.value("clearInterval(stream), count") for user in self._both}
        for user, other in (self._both, self._both[::-1]):
            user.page.wait_for(f"shown.rows.length > {sum(counts.values())}", LIMIT_S)
            user.page.wait_for("!document.querySelector('.draft')", LIMIT_S)
            user.node()
            shown = user.page.value("shown")
            for kind, author in (("sent", user), ("received", other)):
                expected = [[kind, other.name, f"Message {number + 1}"] for number in range(counts[author.name])]
                found = [row for row in shown["rows"][1:] if row[0] == kind]
                assert found == expected, f"{user.name} {kind}: {[row[2] for row in found]}"
            assert (shown["users"], shown["problems"]) == ([[ANN, BOB]], []), shown["users"] + shown["problems"]
            assert self._complaints(user) == []
        self._screenshot(fault.__name__)
        nodes = f"Ann on {self._ann.node()}, Bob on {self._bob.node()}, backend on {self._example.backend_node()}"
        return f"{sum(counts.values())} messages, each once and in order; no leave; {nodes}"

    def kill_the_browsers_node(self) -> None:
        """Lose the last answers too, so that the page repeats a call that has run."""
        node = self._ann.node()
        self._ann.line.state = "deaf"
        time.sleep(0.7)
        self._example.type(f"kill {node}")
        self._ann.node(other_than=node)
        self._ann.line.state = "up"

    def wait_for_three_nodes(self) -> None:
        def is_ready(port: str) -> bool:
            try:
                return bool(self._example.request(port, "/readyz"))
            except OSError:
                return False

        self._example.type("start")
        eventually(lambda: all(map(is_ready, ("9180", "9181", "9182"))), LIMIT_S, "a restart", poll_s=0.2)

    def kill_the_backends_node(self) -> None:
        """Freeze it first, so that calls are under way."""
        node = self._example.backend_node()
        self._example.type(f"pause {node}")
        time.sleep(0.4)
        self._example.type(f"kill {node}")
        eventually(lambda: self._example.backend_node() != node, LIMIT_S, "the backend fails over", poll_s=0.2)

    def cut_the_network(self) -> None:
        self._ann.line.state = "cut"
        time.sleep(CUT_S)
        self._ann.line.state = "up"

    def cut_the_network_and_change_the_address(self) -> None:
        """Leave the old connection open and silent, as when a laptop changes its network."""
        self._ann.line.address += 1
        changes = self._state_changes()[0]
        self.cut_the_network()
        self._screenshot("during_the_cut")
        self._ann.page.wait_for(f"shown.states.length >= {changes + 2}", LIMIT_S)

    def let_the_tokens_expire(self) -> None:
        changes = self._state_changes()
        self._outlast_the_tokens()
        assert self._state_changes() == changes, "a renewal needs no reconnect"

    def rotate_the_key(self) -> None:
        def keys() -> set[str]:
            return {jwt.get_unverified_header(user.token()["access_token"])["kid"] for user in self._both}

        old = keys()
        self._example.request(PROVIDER, "/rotate", b"")
        self.let_the_tokens_expire()
        assert not keys() & old

    def stop_the_provider(self) -> None:
        """Stop it from a renewal until shortly before that token expires, so that the next renewal fails at first."""
        changes, before = self._state_changes(), self._ann.token()["expires_at"]
        eventually(lambda: self._ann.token()["expires_at"] > before, LIMIT_S, "a renewal", poll_s=0.2)
        seconds = min(user.token()["expires_at"] for user in self._both) - time.time() - 3
        if seconds < TOKEN_S / 2:  # Bob's renewal follows soon
            time.sleep(seconds + 3)
            seconds = min(user.token()["expires_at"] for user in self._both) - time.time() - 3
        refused = self._token_failures()
        self._example.request(PROVIDER, "/stop", f"seconds={seconds}".encode())
        self._outlast_the_tokens()
        assert self._token_failures() > refused, "no page noticed the outage"
        assert self._state_changes() == changes, "a short outage needs no reconnect"

    def let_a_token_expire_without_renewal(self) -> None:
        """Keep Ann from the provider until the router ends her session."""
        self._ann.page.call("Network.setBlockedURLs", urls=[self._example.url(PROVIDER, "/*")])
        self._ann.page.wait_for("shown.states.at(-1) === 'Reconnecting…'", TOKEN_S + 5)
        self._screenshot("expired")
        self._ann.page.call("Network.setBlockedURLs", urls=[])
        self._ann.node()

    def log_out_and_in(self, *, waits_for_the_leave: bool) -> None:
        """Bob gets his earlier messages, and one that was sent in his absence."""
        earlier = self._texts(self._bob)
        self._bob.page.value("document.getElementById('logout').click()")
        self._bob.page.wait_for("!!document.getElementById('login')", LIMIT_S)
        self._ann.choose(BOB)
        self._ann.write("While you were away")
        self._ann.rows("While you were away")
        if waits_for_the_leave:
            self._ann.sees(ANN)
            self._screenshot("bob_has_left")
        self._bob.log_in()
        rows = self._bob.rows("While you were away")
        assert [row[2] for row in rows] == [*earlier, "While you were away"][-500:]
        self._bob.page.wait_for("!!document.getElementById('announcement')")
        self._ann.sees(ANN, BOB)
        self._screenshot("bob_is_back")

    def _outlast_the_tokens(self) -> None:
        time.sleep(max(user.token()["expires_at"] for user in self._both) - time.time() + 1)

    def _state_changes(self) -> list[int]:
        return [user.page.value("shown.states.length") for user in self._both]

    def _token_failures(self) -> int:
        self._state_changes()  # reads the browser's pending messages
        return sum("/token" in complaint for user in self._both for complaint in user.page.complaints)

    @staticmethod
    def _texts(user: User) -> list[str]:
        return list(user.page.value("shown.rows.map(row => row[2])"))

    @staticmethod
    def _complaints(user: User) -> list[str]:
        return [each for each in user.page.complaints if "WebSocket connection" not in each and "/token" not in each]

    def _screenshot(self, name: str) -> None:
        if self._shots is None:
            return
        self._taken += 1
        for user in self._both:
            assert user.page.value("document.documentElement.scrollWidth <= innerWidth")
            data = user.page.call("Page.captureScreenshot", format="png")["data"]
            (self._shots / f"{self._taken:02}-{name}-{user.name[:3]}.png").write_bytes(base64.b64decode(data))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="for the screenshots, and for the logs of a failed run")
    parser.add_argument("--small", action="store_true", help="run only three of the faults")
    options = parser.parse_args()
    shots = options.directory
    shots.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        example = Example(Path(directory))
        try:
            with example.running(TOKEN_S=str(TOKEN_S)), users(example) as (ann, bob):
                run_all(Run(example, ann, bob, shots), is_small=options.small)
        finally:
            for log in Path(directory).glob("*.log"):
                (shots / log.name).write_bytes(log.read_bytes())


def run_all(run: Run, *, is_small: bool) -> None:
    run.begin()
    faults = (
        run.kill_the_browsers_node,
        run.kill_the_backends_node,
        run.cut_the_network,
        run.cut_the_network_and_change_the_address,
        run.let_the_tokens_expire,
        run.rotate_the_key,
        run.stop_the_provider,
        run.let_a_token_expire_without_renewal,
    )
    for fault in faults[1:6:2] if is_small else faults:
        run.wait_for_three_nodes()
        print(f"{fault.__name__.replace('_', ' ')}: {run.check(fault)}", flush=True)
    run.log_out_and_in(waits_for_the_leave=True)
    print("log out and in: the leave was shown, and the messages are back")


if __name__ == "__main__":
    main()
