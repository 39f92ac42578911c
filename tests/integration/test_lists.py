"""`wampha sessions`, `topics`, `procedures` and `kill` on a real cluster, by the socket of any of its nodes."""

from __future__ import annotations

from pathlib import Path

from tests.support.commands import commands
from tests.support.wampclient import GOODBYE
from tests.support.watched import Watched
from wampha.cli.exit_status import Exit


def test_any_node_lists_the_whole_cluster_and_kills_a_session_elsewhere(watched: Watched, tmp_path: Path) -> None:
    with (
        commands(tmp_path) as wampha,
        watched.cluster["b"].session() as there,
        watched.cluster["c"].session("rawsocket", "msgpack") as other,
    ):
        there.subscribe("com.example.عربي")
        other.register("com.example.add")
        at = {"WAMPHA_SOCKET": str(watched.socket("a"))}
        (found,) = wampha("sessions", str(there.id), "--json", **at).lines
        (session,) = found["sessions"]
        assert (session["session"], session["node"], session["subscriptions"]) == (there.id, "b", 1)
        assert session["peer"].startswith("tcp4:127.0.0.1:") and session["waiting_bytes"] == 0
        assert abs(found["sessions"][0]["since_ms"] / 1000 - (tmp_path.stat().st_mtime)) < 60
        listed = wampha("sessions", "--sort", "node", **at)
        assert listed.code == Exit.DONE and str(there.id) in listed.out and str(other.id) in listed.out
        topic = wampha("topics", "com.example", **at).out.splitlines()[1]
        assert topic.split()[:4] == ["com.example.عربي", "exact", "realm1", "1"] and topic.endswith("(b)")
        procedure = wampha("procedures", **at).out.splitlines()[1]
        assert procedure.split()[:5] == ["com.example.add", "exact", "realm1", "single", "1"]

        killed = wampha("kill", str(there.id), "--message", "Später <b>", **at)
        assert killed.code == Exit.DONE and "has ended" in killed.err
        assert there.next(GOODBYE)[1:] == [{"message": "Später <b>"}, "wamp.close.killed"]
        again = wampha("kill", str(there.id), **at)
        assert again.code == Exit.FAILED and "There is no session" in again.err
        assert watched.get("b", "/sessions").status == 404, "the monitoring port hides the lists"
        assert watched.get("a", "/sessions").json["count"] >= 1, "unless show_clients is set"
        assert watched.get("a", "/kill", method="POST").status == 404, "and ends no session"
