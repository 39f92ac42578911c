"""An operator's tools for jobs, on a real node with two workers: the dashboard, `wampha jobs` and the metrics."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from tests.integration.dashboard import HOSTILE, activate, go, log_in, shows
from tests.support.browser import HOW, browser, program
from tests.support.commands import Commands, commands
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, NodeProcess, client_settings, eventually
from tests.support.ports import free_ports
from tests.support.promlint import value
from tests.support.wampclient import ERROR, INVOCATION
from tests.support.web import ask

pytestmark = pytest.mark.integration

MAIL = {"name": "mail", "uri": "jobs.*", "call": "mail.send", "retry_s": 3600}
TEXT = f"\x1b[2J\nQUEUE {HOSTILE}"
TOPIC = "jobs.<b>mail</b>"
STATES = ("failed", "repeating", "running", "waiting", "delayed")
OPERATORS = {
    "admin": {"access": "act", "role": ALL_RIGHTS["name"], "ticket": "admin-password"},
    "reader": {"access": "read", "ticket": "reader-password"},
}


class Place(NamedTuple):
    node: NodeProcess
    port: int
    wampha: Commands
    file: Path
    ids: dict[str, int]  # state -> its only job

    def jobs(self, *arguments: str) -> Any:
        return self.wampha("jobs", *arguments, "-c", str(self.file))


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Place]:
    folder, (port, monitoring), ids = tmp_path_factory.mktemp("jobs"), free_ports(2), {}
    settings = client_settings(port)
    settings["node"] = {"workers": 2, "run_dir": str(folder / "run")}
    settings["realms"] = [{"name": REALM, "roles": [ALL_RIGHTS], "queues": [MAIL]}]
    settings["monitoring"] = {"endpoint": f"tcp:{monitoring}:interface=127.0.0.1", "auth": {"operators": OPERATORS}}
    node = NodeProcess(folder, "node", port, settings)
    try:
        node.launch().wait_until_serving()
        with commands(folder) as wampha, node.session() as worker, node.session() as publisher:
            worker.register("mail.send", concurrency=1)
            for state in STATES:
                ids[state] = publisher.publish(TOPIC, [TEXT], **({"_delay_s": 3600} if state == "delayed" else {}))
                request = worker.next(INVOCATION)[1] if state in STATES[:3] else None
                if state in STATES[:2]:
                    uri = "wampha.job.never" if state == "failed" else "mail.error.refused"
                    worker.connection.send([ERROR, INVOCATION, request, {}, uri, [TEXT]])
            for state in STATES[:3]:
                sample = f'wampha_queue_{state}_jobs{{queue="mail",realm="{REALM}"}} 1'
                eventually(lambda sample=sample: sample in ask(monitoring, "/metrics").text, START_S, sample)
            yield Place(node, monitoring, wampha, folder / "node.yaml", ids)
            node.check_log()
    finally:
        node.stop()


def test_the_command_shows_each_state_and_keeps_text_harmless(place: Place) -> None:
    listed, shown = place.jobs().out, place.jobs("mail", "--show", str(place.ids["repeating"])).out
    for state, job in place.ids.items():
        (line,) = (each for each in listed.splitlines() if each.startswith(str(job)))
        assert state in line or "wampha.job.never" in line
    assert listed.splitlines()[1].split()[-3:] == ["1", "1", "1"]
    assert "repeating, due in" in shown and "\nargs " in shown and "mail.error.refused: " in shown
    assert "\x1b" not in listed + shown and "\nQUEUE" not in listed + shown
    assert "onerror" not in place.node.log()


def test_the_command_explains_a_missing_job_behind_a_login(place: Place) -> None:
    login = ("--url", f"http://127.0.0.1:{place.port}", "--authid", "reader", "--ticket", "reader-password")
    done = place.wampha("jobs", "mail", "--show", "7", *login)
    assert done.code == 1 and "has no job '7'" in done.err


def test_the_metrics_add_up_the_workers(place: Place) -> None:
    metrics, labels = ask(place.port, "/metrics").text, {"realm": REALM, "queue": "mail"}
    outcomes = ("finished", "repeated", "failed")
    assert [value(metrics, "wampha_queue_attempts_total", **labels, outcome=each) for each in outcomes] == [0, 1, 1]
    assert value(metrics, "wampha_queue_delayed_jobs", **labels) == 1
    assert 0 < value(metrics, "wampha_queue_oldest_due_job_seconds", **labels) < 600


def test_the_dashboard_shows_jobs_as_text_and_repeats_and_deletes_them(place: Place, tmp_path: Path) -> None:
    if program() is None:
        pytest.skip(f"the dashboard is not tested without Chromium; {HOW}")
    with browser(tmp_path) as tab:
        with tab() as page:
            page.show(f"http://127.0.0.1:{place.port}/#/jobs", 360)
            log_in(page, "reader", "reader-password")
            page.wait_for("document.querySelector('#failed-jobs') !== null")
            assert page.value("document.documentElement.scrollWidth") <= 360
            page.screenshot(tmp_path / "phone.png", 1400)
            activate(page, "#failed-jobs a")
            assert "onerror" not in shows(page, "#job", "The arguments are hidden") + shows(page, "#main", "hidden")
            assert page.value("document.querySelector('#job-delete').hidden")
        with tab() as page:
            page.show(f"http://127.0.0.1:{place.port}/#/jobs")
            log_in(page, "admin", "admin-password")
            page.wait_for("document.querySelector('#failed-jobs') !== null")
            for state, job in place.ids.items():
                assert TOPIC in shows(page, f"#{state}-jobs", str(job))
            shows(page, "#repeating-jobs", HOSTILE)
            page.screenshot(tmp_path / "list.png", 1200)
            activate(page, "#failed-jobs a")
            assert json.dumps(HOSTILE)[1:-1] in shows(page, "#job", HOSTILE)
            page.screenshot(tmp_path / "job.png", 900)
            activate(page, "#job-repeat")
            activate(page, "#confirm-yes")
            shows(page, "#waiting-jobs", str(place.ids["failed"]))
            go(page, "jobs?state=delayed")
            page.wait_for("!document.querySelector('#waiting-jobs')")
            activate(page, "#delayed-jobs a")
            activate(page, "#job-delete")
            activate(page, "#confirm-yes")
            shows(page, "#delayed-jobs", "None found")
            go(page, "jobs?state=waiting")
            activate(page, f"#waiting-jobs a[href*='job={place.ids['waiting']}']")
            shows(page, "#job-details", "waiting")
            target = f"realm={REALM}&queue=mail&jobs={place.ids['waiting']}"
            page.value(f"import('./api.js').then(api => api.post('jobs/delete?{target}'))")
            assert "waiting" not in shows(page, "#job-details", "finished or deleted")
            assert page.value("document.querySelectorAll(':is(#lists, dialog) :is(img, b)').length") == 0
            assert page.value("document.title") != "owned"
