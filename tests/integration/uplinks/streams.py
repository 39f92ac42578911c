"""Numbered stored events in one direction between real sites, and the faults that change a site's data."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.support import warm
from tests.support.nodes import START_S, eventually
from tests.support.sites import Site, Sites, StateWatch
from tests.support.wampclient import EVENT, PUBLISH, AnsweredError, Session
from wampha.ledger.disk.segment_directory import SEGMENTS

GAP_TOPIC: Final = "wampha.uplink.ship1.gap"
_AT_ONCE: Final = 500  # publications
_SETTLE_S: Final = 0.4


class Stream(NamedTuple):
    """One direction of the rig's stored patterns. Each event has its number as the first argument."""

    sites: Sites
    sender: Site
    receiver: Site
    topic: str
    far_topic: str

    def publish(self, numbers: Iterable[int], *more: Any, **options: Any) -> None:
        numbers = iter(numbers)
        options["acknowledge"] = True
        with self.sender.session() as session:
            while part := list(islice(numbers, _AT_ONCE)):
                for request in session.pipeline(*([PUBLISH, options, self.topic, [each, *more]] for each in part)):
                    session.answer(request)

    def stored(self, after_publication: int | None = None) -> list[tuple[int, int]]:
        """Return the position and number of each event in the receiver's history, or of those after one of them."""
        found: list[tuple[int, int]] = []
        with self.receiver.session() as session:
            subscription = session.subscribe(self.far_topic)
            after = {"after_publication": after_publication}
            while True:
                events, *keywords = session.call("wamp.subscription.get_events", [subscription], after) or [[]]
                found += [(each["publication"], each["args"][0]) for each in events]
                if not (keywords and keywords[0].get("more")):
                    return found
                after = {"after_publication": found[-1][0]}

    def settled(self, after_publication: int | None = None) -> list[tuple[int, int]]:
        """Like `stored`, but wait until no further event arrives. The line must be down."""
        found = self.stored(after_publication)
        while True:
            time.sleep(_SETTLE_S)
            further = self.stored(found[-1][0] if found else after_publication)
            if not further:
                return found
            found += further

    def arrived(self) -> list[int]:
        return [number for _, number in self.stored()]

    def arrived_until(self, number: int) -> list[int]:
        """Wait for an event, and return all numbers in the receiver's history."""
        eventually(lambda: number in self.arrived(), START_S, f"event {number} arrives", self.sites.log, poll_s=0.1)
        return self.arrived()

    def forget_keys(self) -> None:
        """Empty the receiver's history, as other sites' events do in a long outage."""
        with self.receiver.session() as session:
            session.call("wampha.history.clear", [self.far_topic, {"erase": False}])

    def gap_causes(self) -> list[str | None]:
        """Return the cause of the last gap at the sender and at the receiver."""
        notices = [gap_notice(site) for site in (self.sender, self.receiver)]
        return [notice and notice["cause"] for notice in notices]


def stream_of(sites: Sites, direction: str) -> Stream:
    if direction == "export":
        return Stream(sites, sites.edge, sites.hub, "log.n", "log.ship1.n")
    return Stream(sites, sites.hub, sites.edge, "orders.ship1.n", "orders.n")


def let_users_watch(sites: Sites) -> None:
    """Let the users of both sites read the uplinks' topics, and delete stored events. Call this before the start."""
    for site in sites.all:
        site.realm["roles"][0]["permissions"] += [
            {"uri": "wampha.uplink.*", "allow": {"subscribe": True}},
            {"uri": "wampha.history.clear", "allow": {"call": True}},
        ]


def retained(session: Session, topic: str) -> list[Any] | None:
    """Return a topic's retained EVENT, if it has one."""
    subscription = session.subscribe(topic, get_retained=True)
    session.unsubscribe(subscription)
    return next((each for each in session.inbox if each[:2] == [EVENT, subscription]), None)


def gap_notice(site: Site) -> dict[str, Any] | None:
    """Return the fields of a site's last notice of a gap, with its `publication`."""
    with site.session() as session:
        event = retained(session, GAP_TOPIC)
    return None if event is None else {"publication": event[2], **event[5]}


def stop(site: Site) -> None:
    for node in site:
        node.ask_to_end()
    for node in site:
        node.wait_for_end()


def back_up(site: Site) -> Path:
    backup = site.folder / f"{site.name}.backup"
    backup.unlink(missing_ok=True)
    command(site, "backup", backup)
    return backup


def restore(site: Site, backup: Path) -> None:
    """Restore a backup at a stopped site."""
    command(site, "restore", backup)
    for node in site:
        node.expect_log("journal.unused")


def wipe(site: Site) -> None:
    """Give a stopped site empty disks."""
    for node in site:
        shutil.rmtree(node.settings["node"]["data_dir"])


def segment_files(site: Site) -> list[Path]:
    return [path for node in site for path in Path(node.settings["node"]["data_dir"]).glob(f"{SEGMENTS}/*")]


def command(site: Site, name: str, *arguments: Path) -> str:
    """Run `wampha` with the file of the site's first node, and return the output."""
    program = Path(sys.executable).with_name("wampha")
    done = warm.run([program, name, "-c", site.folder / f"{site.first.name}.yaml", *arguments], START_S)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def add_shared_pattern(sites: Sites) -> None:
    """Let the stored events of `shared.*` cross both ways. Call this before the start."""
    sites.hub.site_role["permissions"].append({"uri": "shared.*", "allow": {"publish": True, "subscribe": True}})
    for site in sites.all:
        site.realm["history"].append({"uri": "shared.*", "ordered": True})
    for direction in ("export", "import"):
        sites.uplink[direction]["stored"].append("shared.*")


def retain(site: Site, topic: str, value: object) -> None:
    """Set a retained value, or clear it with None. Repeat that while the site refuses, as a full one does."""

    def is_taken() -> bool:
        with site.session() as session, suppress(AnsweredError):
            if value is None:
                session.publish(topic, retain=True, _clear=True)
            else:
                session.publish(topic, [value], retain=True)
            return True
        return False

    eventually(is_taken, START_S, f"the {site.name} takes a value of {topic}", site.log, poll_s=0.2)


def retained_values(site: Site, *prefixes: str) -> dict[str, Any]:
    """Return the first argument of each retained event below these prefixes, by topic."""
    with site.session() as session:
        for prefix in prefixes:
            session.unsubscribe(session.subscribe(prefix, match="prefix", get_retained=True))
        return {each[3]["topic"]: each[4][0] for each in session.inbox if each[3].get("retained")}


def break_line(sites: Sites) -> None:
    """Begin an outage, and wait until the uplink has noticed it. The users must be allowed to watch."""
    with StateWatch(sites.edge) as watch:
        watch.wait_for("up")
        sites.wire.refuse()
        watch.wait_for("down")
