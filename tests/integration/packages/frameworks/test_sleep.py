"""A JavaScript client freezes at a bad moment, and returns with one session."""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from tests.integration.programs import answer, running, says
from tests.support.nodes import MEANT, META_REALM, Cluster

pytestmark = pytest.mark.long("make test-pages")

SECRET: Final = "s" * 32
SLEEP_S: Final = 15  # longer than a login, a move and the token may take
# The process stops itself before it sends a message that contains the marker.
SLEEPER: Final = """
import { createHmac } from "node:crypto";
import { Client } from "@wampha/client";
import Socket from "ws";

let { urls, realm, secret, marker } = JSON.parse(process.argv[2]);
const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

function token() {
  const claims = { iss: "app", aud: "wampha", sub: "ann", exp: Date.now() / 1000 + 10 };
  const signed = `${encode({ alg: "HS256" })}.${encode(claims)}`;
  return `${signed}.${createHmac("sha256", secret).update(signed).digest("base64url")}`;
}

class WebSocket extends Socket {
  send(text) {
    if (marker && text.includes(marker)) {
      marker = "";
      console.log("asleep");
      process.kill(process.pid, "SIGSTOP");
      client.register("awake", () => client.session.id);
    }
    super.send(text);
  }
}

console.log(process.pid);
const client = new Client({ urls, realm, token, WebSocket });
client.onState(console.log);
"""


@pytest.mark.parametrize("marker", ['[5,"', "resume-token", "wampha.heartbeat"], ids=["login", "move", "session"])
def test_a_client_sleeps_past_its_token(project: Path, fresh_cluster: Callable[[], Cluster], marker: str) -> None:
    cluster = fresh_cluster()
    tokens = {"issuer": "app", "audience": "wampha", "role": MEANT["name"], "secret": SECRET, "leeway_s": 0}
    for node in cluster:
        node.settings["tokens"] = {"users": tokens}
        node.settings["listeners"][0]["auth"]["ticket"] = {"tokens": ["users"]}
    cluster.start()
    plan = {"urls": [node.url for node in cluster], "realm": META_REALM, "secret": SECRET, "marker": marker}
    (project / "sleeper.mjs").write_text(SLEEPER)
    with running(["node", "sleeper.mjs", json.dumps(plan)], project) as said:
        if marker == "resume-token":
            says(said, "connected")
            cluster["a"].ask_to_end()
        says(said, "asleep")
        time.sleep(SLEEP_S)
        os.kill(int(said.read_text().split()[0]), signal.SIGCONT)
        with cluster["c"].session(realm=META_REALM) as operator:
            session = answer(operator, "awake")
            ((sessions,),) = operator.call("wamp.session.list", [])
            assert session in sessions
            assert len(sessions) == 2, "the client's and the operator's"
