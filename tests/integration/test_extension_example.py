"""Follow "Example: add an extension" of the extensions' README in a copy of the package, and run the result."""

import json
import os
import re
import shutil
import signal
import textwrap
import urllib.request
from pathlib import Path

import pytest

from tests.support.nodes import START_S, NodeProcess, client_settings, eventually, free_ports

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "wampha" / "extensions" / "README.md").read_text()
EXAMPLE = PAGE.partition("## Example: add an extension")[2].partition("\n## ")[0]


def follow_the_page(copy):
    *files, field, entry = map(textwrap.dedent, re.findall(r"```python\n(.*?) *```", EXAMPLE, re.S))
    shutil.copytree(ROOT / "wampha", copy / "wampha")
    for text in files:
        file = copy / text.splitlines()[0].removeprefix("# ")
        file.parent.mkdir(exist_ok=True)
        file.write_text(text)
    schema, table = copy / "wampha/config/schema.py", copy / "wampha/config/extensions.py"
    insert(schema, "from wampha.config.components import", "from wampha.config.heartbeat import HeartbeatSettings\n")
    insert(schema, "    limits: Limits =", f"    {field}")
    insert(table, '    "components": Entry', f"    {entry}")


def insert(file, before, line):
    text = file.read_text()
    assert text.count(before) == 1
    file.write_text(text.replace(before, line + before))


def test_the_example_starts_counts_shows_its_summary_and_reloads(tmp_path):
    follow_the_page(tmp_path / "copy")
    port, monitoring = free_ports(2)
    settings = {**client_settings(port), "monitoring": {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1"}}
    node = NodeProcess(tmp_path, "single", port, {**settings, "heartbeat": {"every_s": 0.05}})
    node.environment["PYTHONPATH"] = str(tmp_path / "copy")

    def reload(heartbeat, expected):
        (tmp_path / "single.yaml").write_text(json.dumps({**node.settings, "heartbeat": heartbeat}))
        os.kill(node.pid, signal.SIGHUP)
        eventually(lambda: node.status()["extensions"] == expected, START_S, f"the summary {expected}", node.log)

    with node.serving():
        node.wait_for_log(r"heartbeat: \d+ sessions")
        assert node.status()["extensions"] == {"heartbeat": "every 0.05 s"}
        with urllib.request.urlopen(f"http://127.0.0.1:{monitoring}/metrics") as answer:
            assert re.search(r"^wampha_heartbeats_total [1-9]", answer.read().decode(), re.M)
        reload({"every_s": 30}, {"heartbeat": "every 30 s"})
        reload(None, {})
