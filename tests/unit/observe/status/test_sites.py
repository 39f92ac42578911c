"""A hub's absent sites and their gaps, from its tables (protocol rules 648 and 649)."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any
from unittest.mock import Mock, patch

import pytest

from tests.support.core import Peer
from tests.unit.observe.readings import cluster
from tests.unit.routing.hubs import Hub, hub_rules
from wampha.admin.lists.searches import ListQuery
from wampha.admin.lists.site_list import SiteList
from wampha.base.problems import MESSAGE_CHARACTERS_MAX, PROBLEMS_MAX
from wampha.cli.operate.status import lines, problems
from wampha.messages.payload import Family, Payload
from wampha.names.timestamps import iso
from wampha.names.uplinks import own_prefix
from wampha.names.uri import PREFIX
from wampha.observe.status.health import cluster_notes
from wampha.observe.status.sites import NAMED_SERIES_MAX, KnownSites, site_notes
from wampha.routing.rules.realm_rules import RealmTemplate
from wampha.state.commands import KeptEvent
from wampha.state.event_table import Archive
from wampha.state.retained_table import RetainedTable
from wampha.state.stored_event import StoredEvent

DOWN = Payload.of(["down"])
UP = Payload.of(["up"])
NOTICE = {"direction": "export", "pattern": "log.*", "cause": "history_dropped", "message": "7 events are lost"}


class Office:
    """A hub of two nodes, as its second node sees it."""

    def __init__(self) -> None:
        self.hub = Hub("ab")
        self.node = self.hub["b"]
        self.sites = KnownSites(self.node.ledger, self.node.router)
        self._index = 0

    @property
    def now_ms(self) -> int:
        return self.node.ledger.time.now_ms()

    def retained(self, realm: str = "realm1") -> RetainedTable:
        return self.node.ledger.tables.kept.archives.setdefault(realm, Archive()).retained

    def retain(self, name: str, last: str, payload: Payload, age_s: int = 0, realm: str = "realm1") -> None:
        topic = own_prefix(name) + last
        time_ms = self.now_ms - age_s * 1000
        event = KeptEvent(1, topic, time_ms, 1, False, b"", b"", payload.family, payload.count, payload.data)
        self._index += 1
        self.retained(realm).put(topic, (StoredEvent(self._index, 0, event),))

    def absent(self) -> dict[str, int | None]:
        return {site.name: site.down_since_ms for site in self.sites.read() if not site.sessions}

    def notes(self) -> list[str]:
        return [note.message for note in site_notes(self.sites.read())]

    def listed(self, realm: str | None = None, limit: int = 100) -> dict[str, Any]:
        answers: list[dict[str, Any]] = []
        status = Mock(ask=lambda callback: callback({"nodes": [], "missing": []}))
        SiteList(self.sites, status).ask(ListQuery("", realm, "name", limit), answers.append)
        return answers[0]

    def add_template(self) -> None:
        template = RealmTemplate(PREFIX, "shop.", replace(hub_rules(), name="shop.*", linger_s=60.0))
        self.node.router.reconfigure([hub_rules()], [template])

    def connect(self) -> Peer:
        site = self.hub.site("a")
        self.hub.run()
        return site


@pytest.fixture
def office() -> Office:
    return Office()


def test_a_site_is_absent_from_its_testament_until_it_returns_or_is_deleted(office: Office) -> None:
    site = office.connect()
    office.retain(site.authid, "state", DOWN, age_s=500)
    office.retain("ship1", "state", DOWN, age_s=90)
    since_ms = office.now_ms - 90_000
    assert office.absent() == {"ship1": since_ms}
    listed = office.listed()
    assert (listed["count"], listed["absent"]) == (2, 1)
    assert [row.get("down_since") for row in listed["sites"]] == [iso(since_ms), None]
    assert office.sites.figures().absent_s == {("realm1", "ship1"): 90, ("realm1", site.authid): 0}
    office.retained().clear(PREFIX, own_prefix("ship1"))
    assert office.notes() == []
    assert office.sites.figures().absent == {"realm1": 0}


def test_a_site_that_is_still_up_is_absent_since_the_hub_first_missed_it(office: Office) -> None:
    office.retain("ship1", "state", UP, age_s=86_400)
    missed_ms = office.now_ms
    assert office.absent() == {"ship1": missed_ms}
    office.hub.run(1)
    assert office.absent() == {"ship1": missed_ms}
    office.retain("ship1", "state", UP)  # it has returned and left between two readings
    assert office.absent() == {"ship1": office.now_ms}


@pytest.mark.limit("_NAME_CHARACTERS_MAX")
@pytest.mark.parametrize("name", ["shop.berlin", "Köln 1", "100%25", "a`b\n\x1b[2J", "x" * 500, "\ud800"])
def test_any_name_is_listed_and_stays_text(office: Office, name: str) -> None:
    office.retain(name, "state", DOWN)
    assert list(office.absent()) == [name.replace("\ud800", r"\xed\xa0\x80")]
    (note,) = office.notes()
    assert note.isprintable() and note.count("`") == 2 and len(note) < 200


def test_the_own_uplinks_of_a_hub_are_no_sites(office: Office) -> None:
    rules = hub_rules()
    office.node.router.reconfigure([replace(rules, relay_roles=rules.relay_roles | {"wampha.uplink.region"})])
    office.retain("region", "state", DOWN)
    office.retain("region", "gap", Payload.of([], NOTICE))
    assert office.sites.read() == []


def test_invented_topics_make_no_sites_and_are_skipped(office: Office) -> None:
    names = {"a", "ship", "ship-1", "ship0", "ship.1", "z"}
    for name in names:
        office.retain(name, "state", DOWN)
    for number in range(10_000):
        office.retain("ship", f"x{number}.state", DOWN)
    office.retain("stateless", "mark.1", DOWN)
    with patch.object(RetainedTable, "part_from", autospec=True, side_effect=RetainedTable.part_from) as part_from:
        assert office.absent().keys() == names
    assert part_from.call_count <= 3


@pytest.mark.limit("NAMED_SERIES_MAX", "_NAMES_MAX")
def test_thousands_of_sites_have_limited_rows_series_and_notes(office: Office) -> None:
    for number in range(3000):
        office.retain(f"ship{number}", "state", DOWN, age_s=number)
        office.retain(f"ship{number}", "gap", Payload.of([], NOTICE), age_s=number)
    listed = office.listed(limit=2)
    assert [row["name"] for row in listed["sites"]] == ["ship0", "ship1"]
    assert listed["absent"] == 3000
    absent_s = office.sites.figures().absent_s
    assert len(absent_s) == NAMED_SERIES_MAX + 1
    assert absent_s["realm1", ""] == 2999
    absence, *gaps, others = office.notes()
    assert absence.startswith("3000 sites of realm1 are absent: ship0 since ") and "and 2995 more" in absence
    assert len(gaps) == PROBLEMS_MAX
    assert others.startswith("2990 sites of realm1 reported a gap")


def test_only_the_list_names_the_tenants_of_a_template(office: Office) -> None:
    office.add_template()
    for tenant in ("secret1", "secret2"):
        office.retain(f"{tenant}-box", "state", DOWN, age_s=60, realm=f"shop.{tenant}")
        office.retain(f"{tenant}-box", "gap", Payload.of([], {**NOTICE, "pattern": tenant}), realm=f"shop.{tenant}")
    assert "secret" not in repr((site_notes(office.sites.read()), office.sites.figures()))
    assert office.notes()[0] == "2 sites of shop.* are absent; see `wampha sites`"
    assert office.sites.figures().absent_s == {("shop.*", ""): 60}
    own = office.listed("shop.secret1")
    assert "secret2" not in json.dumps(own)
    assert (own["absent"], own["sites"][0]["gap_at"]) == (1, iso(office.now_ms))


def test_a_tenants_site_is_connected_although_this_node_has_not_opened_its_realm(office: Office) -> None:
    template = RealmTemplate(PREFIX, "realm", replace(hub_rules(), name="realm*", linger_s=60.0))
    site = office.connect()
    office.retain(site.authid, "state", UP)
    sites = KnownSites(office.node.ledger, Mock(hub_sections=["realm*"], rules_of=lambda _: template.rules))
    assert sites.figures().connected == {"realm*": 1}
    assert sites.figures().absent == {"realm*": 0}


def test_a_gap_names_its_site_for_an_hour(office: Office) -> None:
    site = office.connect()
    office.retain(site.authid, "gap", Payload.of_cbor([], {**NOTICE, "count": 7}), age_s=3599)
    (note,) = office.notes()
    assert note.startswith(f"the site {site.authid} of realm1 reported a gap at 20")
    assert note.endswith("Z: export log.*: 7 events are lost")
    office.hub.run(1.5)
    assert office.notes() == []


@pytest.mark.limit("_NOTICE_BYTES_MAX", "_CHARACTERS_MAX")
@pytest.mark.parametrize(
    "notice",
    [
        Payload(Family.JSON, 0, b""),
        Payload.of([NOTICE]),
        Payload.of([], {**NOTICE, "message": {"a": 1}}),
        Payload.of([], {**NOTICE, "message": "x" * 100_000}),
        Payload.of([], dict.fromkeys(NOTICE, "`\n\u202e" * 500)),
        Payload(Family.JSON, 2, b'[],{"direction":"a","pattern":"b","message":"\\ud800"}'),
        Payload(Family.CBOR, 2, b"\x80\xa1\x61a\xc0\x01"),  # a date that is no string
        Payload(Family.MSGPACK, 1, b"\xc4\x01x"),
    ],
)
def test_a_malformed_notice_is_a_gap_with_a_short_plain_text(office: Office, notice: Payload) -> None:
    office.retain("ship1", "state", DOWN)
    office.retain("ship1", "gap", notice)
    _, note = office.notes()
    assert note.startswith("the site ship1 of realm1 reported a gap")
    assert note.isprintable() and "`" not in note and len(note) <= MESSAGE_CHARACTERS_MAX


def test_the_last_line_of_the_status_says_what_is_wrong_but_the_cluster_stays_healthy(office: Office) -> None:
    def status() -> Any:
        return {**cluster(), "site_notes": [note._asdict() for note in site_notes(office.sites.read())]}

    office.retain("ship1", "state", DOWN)
    assert lines(status(), None)[-1] == "All is well with the nodes, but some sites are absent: see the notes."
    office.retain("ship1", "gap", Payload.of([], NOTICE))
    assert lines(status(), None)[-1] == "All is well with the nodes, but an uplink may have lost events: see above."
    assert problems(status(), strict=True) == []

    counted_by_older_node = {"node": "a", "kind": "uplink_gap_reported", "message": "", "subject": "", "count": 1}
    notes = cluster_notes({**status(), "disruptions": [counted_by_older_node]})
    assert [note["kind"] for note in notes] == ["site_absent", "uplink_gap_reported"]
