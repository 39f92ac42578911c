"""The session ids of callers and publishers, and `authextra`, in the JavaScript client library."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.support.nodes import REALM, START_S, NodeProcess

ALLOW: Final = dict.fromkeys(("call", "register", "publish", "subscribe"), True)
PERMISSIONS: Final = [
    {"uri": "*", "allow": ALLOW},
    {"uri": "told.*", "allow": ALLOW, "disclose": {"caller": True, "publisher": True}},
]


def test_the_library_shows_session_ids_and_carries_authextra(fresh_node: Callable[..., NodeProcess]) -> None:
    node = fresh_node(realms=[{"name": REALM, "roles": [{"name": "user", "permissions": PERMISSIONS}]}])
    dynamic = {"type": "dynamic", "authenticator": "authenticate"}
    node.settings["listeners"][0]["auth"] = {"anonymous": {"role": "user"}, "ticket": dynamic, "cryptosign": dynamic}
    node.launch().wait_until_serving()
    command = ["node", str(Path(__file__).with_name("login_data.mjs")), node.url]
    done = subprocess.run(command, capture_output=True, text=True, timeout=START_S, check=False)
    assert not done.returncode and not done.stderr, done.stdout + done.stderr
