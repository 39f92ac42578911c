"""Run the client libraries' scripts, and know what each must report."""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path
from typing import Any, Final

from tests.support import warm

HERE: Final = Path(__file__).parent
LIMIT_S: Final = 90.0  # two cores may be shared by a whole test run
AUTOBAHN_PYTHON: Final = (sys.executable, str(HERE / "clients" / "autobahn_python.py"))
AUTOBAHN_JS: Final = ("node", str(HERE / "js" / "autobahn_client.js"))
PAYLOAD: Final = [[7, "zwei", None, {"deep": [1.5, True]}], {"name": "value", "n": -1}]
EXPECTED: Final[dict[str, Any]] = {
    "event": PAYLOAD,
    "pattern_topic": ".topic",
    "binary": bytes(range(256)).hex(),
    "own": [["own"], {}],
    "after_unsubscribe": 0,
    "result": PAYLOAD,
    "error": ["com.example.refused", *PAYLOAD],
    "taken": "wamp.error.procedure_already_exists",
    "after_unregister": "wamp.error.no_such_procedure",
    "left": ["wamp.close.normal"] * 2,  # Autobahn's programs wait for this reason
}


def converse(client: tuple[str, ...], *arguments: str | int) -> dict[str, Any]:
    """Run a library's script and return what its two sessions saw."""
    command = [*client, *map(str, arguments)]
    done = warm.run(command, LIMIT_S, env={**os.environ, "NODE_PATH": str(HERE / "js" / "node_modules")})
    assert done.returncode == 0, done.stdout + done.stderr
    seen: dict[str, Any] = json.loads(done.stdout.splitlines()[-1])
    return seen


# Scripts that test the meta API.
META: Final = (
    (AUTOBAHN_PYTHON, (AUTOBAHN_PYTHON[0], str(HERE / "clients/autobahn_python_meta.py"))),
    (AUTOBAHN_JS, (AUTOBAHN_JS[0], str(HERE / "js/autobahn_meta.js"))),
)
META_SEEN: Final = {
    kind: {
        "found": True,
        "details": [True, "exact"],
        "members": [True, 1],
        "events": ["on_create", f"on_{begins}", f"on_un{begins}", "on_delete"],
        "gone": True,
        "unknown": f"wamp.error.no_such_{kind}",
    }
    for kind, begins in (("subscription", "subscribe"), ("registration", "register"))
}
# Scripts that test the session meta API and testaments.
SESSIONS: Final = {script: (script[0], script[1].replace("_meta.", "_sessions.")) for _, script in META}
SESSIONS_SEEN: Final = {
    "details": [True, "anonymous", "anonymous"],
    "listed": True,
    "own": "wamp.error.no_such_session",
    "reason": "test.enough",
    "told": [[["first"], {"n": 1}], [["third"], {}], "left"],
}
# Scripts that test shared procedures.
SHARED: Final = {
    client: (client[0], str(HERE / name))
    for client, name in (
        (AUTOBAHN_PYTHON, "clients/autobahn_python_shared.py"),
        (AUTOBAHN_JS, "js/autobahn_shared.js"),
    )
}


def check_shared(client: tuple[str, ...], transport: str, serializer: str, *ports: int) -> None:
    """Check that callees take turns, are refused or replaced, and get no more concurrent calls than they allow."""
    assert converse(SHARED[client], transport, serializer, *ports) == {
        "turns": ["one", "two", True],
        "conflict": "wamp.error.procedure_exists_with_different_invocation_policy",
        "forced": "three",
        "goes_on": True,
        "full": "queued",
        "done": "done",
    }


def check_library(client: tuple[str, ...], script: str, *ports: int) -> None:
    """Check retained events and history through the library's own API."""
    seen = converse((client[0], str(HERE / script)), "websocket", "json", *ports)
    assert seen == {"retained": [2, True], "live": [3, False], "history": [1, 2, 3], "last": [3]}
