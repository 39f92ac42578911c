"""With `procedures[].pause_streams`, the application says if a stream may wait for its caller (rule 249)."""

from __future__ import annotations

import pytest

from tests.support.core import ALL, EVERYTHING
from tests.support.default_rules import limits_with, procedure_with, rules_with
from tests.support.settings import settings_from
from tests.unit.routing.rpc.flow.downloads import FULL, PIECE, PLACES, Download
from wampha.config.rules import realm_rules
from wampha.messages.model import Result
from wampha.routing.rules.permissions import Permissions
from wampha.routing.rules.procedure_rules import ProcedureRules


def configure(download, pauses, nodes="abc"):
    """Set `pause_streams` for the procedure `file`, as a reload of these nodes does."""
    procedures = (procedure_with("exact", "file", pauses_streams=pauses),)
    realm = rules_with("realm1", {"user": Permissions((ALL,))}, procedures=procedures)
    for name in nodes:
        download.cluster[name].router.reconfigure([realm])


def with_setting(home, pauses, **options):
    download = Download(home, **options)
    configure(download, pauses)
    return download


def rules_from(*entries):
    settings = settings_from({"realms": [{"name": "a", "procedures": entries}], "listeners": []})
    return ProcedureRules(realm_rules(settings.realms[0]).procedures, limits_with())


# ---- the configuration


def test_each_procedure_has_its_own_value():
    rules = rules_from(
        {"uri": "api.*", "pause_streams": False},
        {"uri": "api.file", "pause_streams": True},
        {"uri": "api.chat"},
    )
    found = [rules.pauses_streams(uri) for uri in ("api.file", "api.camera", "api.chat", "other")]
    assert found == [True, False, True, True]


@pytest.mark.parametrize("other", [False, True])
def test_false_wins_among_equally_specific_entries(other):
    rules = rules_from({"uri": "a.*.c", "pause_streams": True}, {"uri": "*.b.c", "pause_streams": other})
    assert rules.pauses_streams("a.b.c") is other


# ---- live feeds


@PLACES
def test_only_the_full_viewers_feed_fails(home):
    download = with_setting(home, False)
    slow = download.start()
    other_viewer = download.cluster["a"].join(features=EVERYTHING)
    good = download.start(other_viewer)
    download.caller.client.result_bytes = FULL
    download.send(slow)
    download.send(good)
    assert download.signals() == [(slow, "stop")]
    (error,) = download.errors()
    assert "`pause_streams: false`" in error
    assert [type(each) for each in other_viewer.take()] == [Result, Result]


@PLACES
def test_a_feed_neither_pauses_nor_fails_on_a_crowded_node(home):
    download = with_setting(home, False)
    download.caller.client.is_crowded = True
    download.send(download.start(), 4)
    assert download.signals() == []
    assert download.errors() == []


def test_a_feed_neither_pauses_nor_fails_for_a_slow_link():
    download = with_setting("b", False)
    stream = download.start()
    for _ in range(20):
        download.callee.result(stream, PIECE, progress=True)
    download.run()
    assert download.signals() == []
    assert download.errors() == []


@PLACES
def test_a_feed_does_not_pause_after_its_callee_has_unregistered(home):
    download = with_setting(home, False)
    stream = download.start()
    download.callee.unregister(download.registration)
    download.run()
    download.caller.client.result_bytes = FULL
    download.send(stream)
    assert download.signals() == [(stream, "stop")]


@PLACES
def test_the_called_uri_decides_for_a_pattern_registration(home):
    download = with_setting(home, False, register={"match": "prefix"})
    download.caller.call("files", receive_progress=True)
    download.cluster.settle()
    other = download.callee.one().request
    feed = download.start()
    download.caller.client.result_bytes = FULL
    download.send(other)
    download.send(feed)
    assert download.signals() == [(other, "pause"), (feed, "stop")]


# ---- reloads


@PLACES
def test_a_reload_ends_a_pause_that_it_forbids(home):
    download = Download(home)
    stream = download.paused()
    download.run(1)
    assert download.signals() == []
    configure(download, False)
    download.run()
    assert download.signals() == [(stream, "resume")]
    download.send(stream, 1)
    assert len(download.errors()) == 1


@PLACES
def test_a_reload_lets_a_running_feed_pause(home):
    download = with_setting(home, False)
    stream = download.start()
    download.send(stream)
    configure(download, True)
    download.caller.client.result_bytes = FULL
    download.send(stream)
    assert download.signals() == [(stream, "pause")]


@pytest.mark.parametrize(("pauses", "signal"), [(True, "pause"), (False, "stop")])
def test_the_callees_node_decides_if_the_nodes_differ(pauses, signal):
    download = with_setting("b", not pauses)
    configure(download, pauses, nodes="b")
    stream = download.start()
    download.caller.client.result_bytes = FULL
    download.send(stream)
    assert download.signals() == [(stream, signal)]
