"""Finds the sites of a hub, connected or absent, and describes them in notes and metrics (protocol rule 648)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import unquote

from wampha.base.problems import GAP_REPORTED, PROBLEMS_MAX, SITE_ABSENT, Problem
from wampha.names.uplinks import UPLINKS, own_prefix
from wampha.observe.status.gaps import gap_text, plain_text, recent_gap, time_text
from wampha.routing.sessions.relays import admits_sites, connected_sites
from wampha.state.retained_table import RetainedTable

if TYPE_CHECKING:
    from wampha.routing.ports import Ledger
    from wampha.routing.router import Router
    from wampha.routing.rules.realm_rules import RealmRules
    from wampha.state.commands import KeptEvent
    from wampha.state.session_table import SessionRow

NAMED_SERIES_MAX: Final = 1000  # further sites share one series for each realm
_NAMES_MAX: Final = 5  # in one note
_NAME_CHARACTERS_MAX: Final = 64  # in a note or a label
_STATE: Final = "state"  # the last component of the topic with the line's state (rule 635)
_DOWN: Final = b"down"  # each serialization of that state has these bytes among its first `_STATE_BYTES`
_STATE_BYTES: Final = 16


class Site(NamedTuple):
    """Another site whose uplink is logged in to this cluster, or has been."""

    realm: str
    template: str | None  # that of its realm
    name: str
    sessions: Sequence[SessionRow]
    down_since_ms: int | None  # None while it is connected
    gap: KeptEvent | None  # its notice of the last hour

    @property
    def section(self) -> str:
        """The name of its realm that the status and the metrics may show."""
        return self.template or self.realm


class SiteFigures(NamedTuple):
    """The values of a hub's metrics. Each key is, or begins with, a realm or a template."""

    connected: dict[str, int]
    absent: dict[str, int]
    with_gap: dict[str, int]
    absent_s: dict[tuple[str, str], float]  # the site's name is "" for the longest absence of the unnamed ones


class KnownSites:
    """The sites that the replicated tables know: from their sessions, and from their retained states."""

    def __init__(self, ledger: Ledger, router: Router) -> None:
        # realm and prefix of an absent site whose state is still "up" -> when this process first missed it
        self._missed_ms: dict[tuple[str, str], int] = {}
        self._ledger: Final = ledger
        self._router: Final = router

    def read(self) -> list[Site]:
        """Return all sites, the absent ones first, and of those the latest first.

        This reads each session of the realms that have a role with `relay`.
        """
        if not self._router.hub_sections:
            return []
        tables = self._ledger.tables
        missed_before_ms = self._missed_ms
        self._missed_ms = {}
        sites: list[Site] = []
        for realm in {*tables.session_table.realms(), *tables.kept.archives}:
            rules = self._router.rules_of(realm)
            if rules is not None and admits_sites(rules):
                sites += self._sites_in(realm, rules, missed_before_ms)
        return sorted(sites, key=lambda site: (-(site.down_since_ms or 0), site.name.casefold(), site.realm))

    def _sites_in(self, realm: str, rules: RealmRules, missed_before_ms: dict[tuple[str, str], int]) -> Iterator[Site]:
        tables = self._ledger.tables
        now_ms = self._ledger.time.now_ms()
        archive = tables.kept.archives.get(realm)
        retained = RetainedTable() if archive is None else archive.retained
        template = None if rules.linger_s is None else rules.template or rules.name
        if rules.name != realm:  # this node has not opened the realm, so these are its template's rules
            rules = replace(rules, name=realm)
        own_uplinks = {f"{role}." for role in rules.relay_roles}
        absent = _prefixes(retained) - own_uplinks
        for name, sessions in connected_sites(tables, rules).items():
            prefix = own_prefix(name)
            absent.discard(prefix)
            gap = None if prefix in own_uplinks else recent_gap(retained, prefix, now_ms)
            yield Site(realm, template, name, sessions, None, gap)
        for prefix in absent:
            states = retained.of(prefix + _STATE)
            if not states:
                continue
            state = states[-1].event
            since_ms = state.time_ms
            if _DOWN not in state.data[:_STATE_BYTES]:  # without a testament, the event's time is the login's
                since_ms = max(since_ms, missed_before_ms.get((realm, prefix), now_ms))
                self._missed_ms[realm, prefix] = since_ms
            name = unquote(prefix[len(UPLINKS) : -1], errors="backslashreplace")
            yield Site(realm, template, name, (), since_ms, recent_gap(retained, prefix, now_ms))

    def connected_counts(self, sites: Iterable[Site]) -> dict[str, int]:
        """Return the number of connected sites for each realm or template that admits sites."""
        return self._counts(site for site in sites if site.sessions)

    def absent_counts(self, sites: Iterable[Site]) -> dict[str, int]:
        return self._counts(site for site in sites if not site.sessions)

    def _counts(self, sites: Iterable[Site]) -> dict[str, int]:
        return {**dict.fromkeys(self._router.hub_sections, 0), **Counter(site.section for site in sites)}

    def figures(self) -> SiteFigures:
        sites = self.read()
        return SiteFigures(
            connected=self.connected_counts(sites),
            absent=self.absent_counts(sites),
            with_gap=self._counts(site for site in sites if site.gap),
            absent_s=_absences_s(sites, self._ledger.time.now_ms()),
        )


def _prefixes(retained: RetainedTable) -> set[str]:
    """Return the `own_prefix` of each uplink that has a retained topic.

    A site can retain any number of topics below its prefix. So skip the parts of the table that have only those.
    """
    prefixes: set[str] = set()
    start = UPLINKS
    while start.startswith(UPLINKS):
        part, following = retained.part_from(start)
        names = {topic.split(".", 3)[2] for topic in part.last if topic.startswith(UPLINKS)}
        found = {f"{UPLINKS}{name}." for name in names}
        prefixes |= found
        if following is None:
            break
        behind_last_site = max(found, default="").removesuffix(".") + "/"  # the character after the dot
        start = max(following, behind_last_site) if found else following
    return prefixes


def _absences_s(sites: Iterable[Site], now_ms: int) -> dict[tuple[str, str], float]:
    absences_s: dict[tuple[str, str], float] = {}
    named = 0
    for site in sites:
        name = ""
        if site.template is None and named < NAMED_SERIES_MAX:
            name = _shown_name(site)
            named += 1
        absent_s = 0.0 if site.down_since_ms is None else (now_ms - site.down_since_ms) / 1000
        key = (site.section, name)
        absences_s[key] = max(absent_s, absences_s.get(key, 0.0))
    return absences_s


# ---- notes


def site_notes(sites: Sequence[Site]) -> list[Problem]:
    """Return the notes on absent sites and on recent gaps. They name no site or realm of a template."""
    absent: dict[str, list[Site]] = {}  # realm or template -> its absent sites
    for site in sites:
        if not site.sessions:
            absent.setdefault(site.section, []).append(site)
    notes = [_absence_note(section, absent[section]) for section in sorted(absent)[:PROBLEMS_MAX]]
    return [*notes, *_gap_notes(sites)]


def _absence_note(section: str, sites: Sequence[Site]) -> Problem:
    message = f"{_count_of(len(sites))} of {section} {'is' if len(sites) == 1 else 'are'} absent"
    named = [site for site in sites if site.template is None][:_NAMES_MAX]
    if named:
        message += ": " + ", ".join(f"{_shown_name(site)} since {time_text(site.down_since_ms or 0)}" for site in named)
    if 0 < len(named) < len(sites):
        message += f", and {len(sites) - len(named)} more"
    return Problem(SITE_ABSENT, f"{message}; see `wampha sites`", section)


def _gap_notes(sites: Iterable[Site]) -> list[Problem]:
    """Describe the latest gaps, and count the others."""
    gaps = [(site, site.gap) for site in sites if site.gap]
    gaps.sort(key=lambda found: -found[1].time_ms)
    notes: list[Problem] = []
    unnamed = Counter[str]()  # by realm or template
    for site, notice in gaps:
        if site.template is None and len(notes) < PROBLEMS_MAX:
            subject = f"{_shown_name(site)} of {site.realm}"
            message = f"the site {subject} reported a gap at {time_text(notice.time_ms)}: {gap_text(notice)}"
            notes.append(Problem(GAP_REPORTED, message, subject))
        else:
            unnamed[site.section] += 1
    for section, count in sorted(unnamed.items())[:PROBLEMS_MAX]:
        message = f"{_count_of(count)} of {section} reported a gap within the last hour; see `wampha sites`"
        notes.append(Problem(GAP_REPORTED, message, section))
    return notes


def _count_of(sites: int) -> str:
    return "1 site" if sites == 1 else f"{sites} sites"


def _shown_name(site: Site) -> str:
    return plain_text(site.name, _NAME_CHARACTERS_MAX)
