"""Real voters wait for the last copy of the stored data, until an operator gives it up."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest
from click.testing import CliRunner, Result

from tests.integration.rolling_restart import use_code
from tests.support.nodes import START_S, Cluster, NodeProcess, eventually, free_ports
from tests.support.releases import LAST, unpacked
from wampha.cli import main

pytestmark = pytest.mark.integration


def wampha(node: NodeProcess, *arguments: str) -> Result:
    return CliRunner().invoke(main, [*arguments, "-c", str(node.log_path.with_suffix(".yaml"))])


def page(node: NodeProcess, path: str) -> str:
    port = node.settings["monitoring"]["endpoint"].split(":")[1]
    try:
        with urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as response:
            return response.read().decode()
    except HTTPError as error:
        with error:
            return error.read().decode()
    except OSError:
        return ""


def wait_for_page(node: NodeProcess, path: str, text: str, *, is_shown: bool = True) -> None:
    def is_as_expected() -> bool:
        content = page(node, path)
        return bool(content) and (text in content) is is_shown

    eventually(is_as_expected, START_S, text, node.log, poll_s=0.2)


def test_an_operator_gives_up_a_voter_and_the_last_release_still_reads_the_files(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    observer = cluster.observer("w")
    a, b, c = (cluster[name] for name in "abc")
    for node, port in zip(cluster, free_ports(4), strict=True):
        node.settings["node"]["data_dir"] = str(tmp_path / f"data-{node.name}")
        node.settings["monitoring"] = {"endpoint": f"tcp:{port}:interface=127.0.0.1"}
        node.expect_log("cannot be reached")
    try:
        with cluster.start()["a"].session() as session:
            session.publish("com.sea.height", ["1 m"], acknowledge=True, retain=True)
        eventually(lambda: b"1 m" in (tmp_path / "data-a" / "journal").read_bytes(), START_S, "the journal of a")
        for node in (a, b, c):
            node.kill()
        shutil.rmtree(tmp_path / "data-b")
        a.launch()
        b.launch()
        wait_for_page(b, "/readyz?verbose", "run `wampha accept-loss c`")
        assert 'wampha_last_copy_awaited{voter="c"} 1' in page(b, "/metrics")
        assert "waiting for c, which may have the only copy" in wampha(b, "status").output
        for node, name, reason in ((b, "d", "the data of c"), (b, "", "exactly"), (observer, "c", "observer")):
            refused = wampha(node, "accept-loss", name)
            assert refused.exit_code == 1 and reason in refused.output, refused.output

        assert wampha(b, "accept-loss", "c").exit_code == 0
        for node in (a, b, observer):
            node.wait_until_serving()
            wait_for_page(node, "/metrics", 'wampha_problems{kind="data_may_be_lost"} 1')
        c.launch().wait_until_serving()
        status = wampha(a, "status")
        assert status.exit_code == 1 and "may have lost acknowledged events" in status.output
        assert "All is well" not in status.output
        assert wampha(observer, "accept-loss").exit_code == 0
        for node in cluster:
            wait_for_page(node, "/metrics", "data_may_be_lost", is_shown=False)

        for node in cluster:
            node.kill()
        assert json.loads((tmp_path / "data-a" / "voter.json").read_text()).keys() >= {"runs", "loss"}
        use_code([a], unpacked(LAST, tmp_path / "last"))
        for node in (a, b, c):
            node.launch()
        a.wait_until_serving()
        with a.session() as session:
            session.subscribe("com.sea.height", get_retained=True)
            assert session.next(36)[4] == ["1 m"]
        assert "damaged" not in a.log()
    finally:
        cluster.tear_down()
