"""The chat example in a real browser, run from a copy of its directory."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import pytest

from tests.support.browser import HOW, browser, program
from tests.support.chat import CHAT, Chat, User, backend_node, page_url
from tests.support.commands import LIMIT_S
from wampha.testing import Cluster

MARKUP: Final = "<img src=x onerror=alert(1)> & <b>bold</b> 😀"
ERROR: Final = "document.getElementById('error').textContent"
DRAFTS: Final = "[...document.querySelectorAll('li.draft')].map(li => li.textContent).join('; ')"
# Start the next call late, like one that the client repeats.
DELAY_NEXT_CALL: Final = """import('./chat.js').then(({ client }) => {
    client.call = (...given) => {
        delete client.call;
        return new Promise(resolve => window.proceed = resolve).then(() => client.call(...given));
    };
})"""


@pytest.fixture
def users(tmp_path: Path) -> Iterator[list[User]]:
    if program() is None:
        pytest.skip(HOW)
    with ExitStack() as stack:
        tab = stack.enter_context(browser(tmp_path))
        yield [User(stack.enter_context(tab())) for _ in range(3)]


def test_the_client_is_the_bundle_of_todays_source() -> None:
    """`make js` builds the bundle."""
    built = CHAT.parents[1] / "clients/js/dist/wampha-client.js"
    assert (CHAT / "www/wampha-client.js").read_bytes() == built.read_bytes(), "run `make chat-client`"


def test_one_node_checks_passwords_and_roles_and_shows_text_as_text(tmp_path: Path, users: list[User]) -> None:
    chat, (alice, guest, _) = Chat(tmp_path), users
    url = f"http://127.0.0.1:{chat.ports['8080']}/"
    with chat.running("wampha", "run", "config.yaml"):
        alice.page.show(url)
        alice.log_in("alice", "wrong")
        alice.page.wait_for(f"{ERROR}.includes('Login failed')", LIMIT_S)
        assert alice.page.value("document.activeElement.name") == "password"
        alice.log_in("alice")
        assert alice.node() == "wampha"
        alice.say("  ")
        alice.say(MARKUP)
        assert alice.messages(MARKUP) == [f"alice: {MARKUP}"]

        guest.page.show(url)
        guest.log_in("guest")
        assert guest.messages(MARKUP) == [f"alice: {MARKUP}"]
        assert refusal(guest, "'key', 'text'") == "wamp.error.not_authorized"
        for arguments in ("'key', 'x'.repeat(501)", "'key', {}", "[], 'text'"):
            assert refusal(alice, arguments) == "chat.error.invalid"

        for _ in range(2):  # as after a call whose result was lost
            assert refusal(alice, "'key', 'retried'") is None
        alice.say("last")
        assert guest.messages("last") == [f"alice: {MARKUP}", "alice: retried", "alice: last"]

        alice.page.value(DELAY_NEXT_CALL)
        for text in ("delayed", "x" * 501, "next"):  # the backend refuses the second one
            alice.say(text)
        alice.page.value("proceed()")
        assert guest.messages("next")[-2:] == ["alice: delayed", "alice: next"]
    assert [request for request in alice.page.requests if not request.startswith((url, "data:"))] == []
    assert [complaint for complaint in alice.page.complaints if "WebSocket connection" not in complaint] == []


def refusal(user: User, arguments: str) -> str | None:
    """Call `chat.say` without the page's form, and return the error's URI."""
    call = f"import('./chat.js').then(module => module.client.call('chat.say', [{arguments}]))"
    return user.page.value(f"{call}.then(() => null, error => error.uri)")


@pytest.mark.parametrize("fault", ["kill", *(["pause"] if os.environ.get("FREEZE") else [])])
def test_no_message_is_lost_or_doubled_when_the_node_of_two_users_and_the_backend_dies(
    tmp_path: Path, users: list[User], fault: str
) -> None:
    """With FREEZE=1, the test also freezes the node, which closes no connection, like a power failure."""
    alice, bob, guest = users
    config = shutil.copytree(CHAT, tmp_path / "chat") / "config.yaml"
    with config.open("a") as file:  # on a busy machine, the backend's start can outlast the default wait
        file.write("limits: {call_wait_s: 30}\n")
    with Cluster(config, "--isolated") as cluster:
        victim = backend_node(cluster)
        survivor = min({"node1", "node2", "node3"} - {victim})
        for user, name, node in ((alice, "alice", victim), (bob, "bob", victim), (guest, "guest", survivor)):
            user.page.show(page_url(cluster, node))
            user.log_in(name)
            assert user.node() == node

        for number in range(30):
            alice.say(f"a{number}")
            bob.say(f"b{number}")
            if number == 10:
                guest.messages("a5")
                getattr(cluster, fault)(victim)
        for user in (alice, bob):
            user.node(other_than=victim)
        for user in users:
            user.messages("a29")
        for user in users:
            shown = user.messages("b29")
            for author in ("alice", "bob"):
                sent = [f"{author}: {author[0]}{number}" for number in range(30)]
                assert [line for line in shown if line.startswith(author)] == sent, user.page.value(DRAFTS)
        assert backend_node(cluster) != victim
