"""The settings of each profile. A profile is a value of the setting `defaults`, such as "0.13".

Never change the values of a released profile, or a function that it uses. A new recommendation belongs to the newest
profile. `make reference` writes the tables of docs/reference/defaults.md from `ENTRIES`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

PROFILES: Final = ("0.12", "0.13", "0.14", "0.15")  # oldest first
RECOMMENDED: Final = "0.15"  # the newest one that no longer changes; messages and the manual name it
_SYSTEM_DIRECTORY: Final = Path("/etc/wampha")  # of the systemd unit, the image and the chart
_RUN_DIR_BYTES_MAX: Final = 92  # with "/admin.sock", the longest path of a Unix socket on macOS


class Computed(NamedTuple):
    """A value that depends on the file's path or data. The function returns None to leave the setting alone."""

    function: Callable[[Path, Mapping[str, Any]], object]
    description: str  # for the reference


class Entry(NamedTuple):
    """A setting that the profiles from `release` on recommend. The texts are Markdown for the manual."""

    setting: str  # `realms[]` includes the templates, and `mqtt` means only the listeners that accept MQTT
    value: object  # a constant, or `Computed`
    release: str
    former: str  # the behavior without the setting
    price: str  # the case in which an application is better off without it
    dropped_in: str | None = None  # the first profile that leaves this switch off again


def _is_system_file(file: Path) -> bool:
    return file.is_relative_to(os.path.realpath(_SYSTEM_DIRECTORY))


def _data_dir(file: Path, _: Mapping[str, Any]) -> str:
    """The environment plays no part, because a service and an operator's shell must find the same directory."""
    return "/var/lib/wampha" if _is_system_file(file) else str(file.with_suffix(".data"))


def _run_dir(file: Path, _: Mapping[str, Any]) -> str | None:
    directory = "/run/wampha" if _is_system_file(file) else str(file.with_suffix(".run"))
    return directory if len(os.fsencode(directory)) <= _RUN_DIR_BYTES_MAX else None


def _with_data_dir(_: Path, data: Mapping[str, Any]) -> bool | None:
    node = data.get("node")
    return True if isinstance(node, dict) and node.get("data_dir") else None


# The entries apply in this order, so a computed value sees the earlier ones.
ENTRIES: Final = (
    Entry(
        setting="node.data_dir",
        value=Computed(_data_dir, "`/var/lib/wampha`, or `NAME.data` beside the file"),
        release="0.12",
        former="Stored data is [only in memory](storage.md#without-a-data-directory). A stop of most voters, or of a "
        "standalone node, can lose all of it.",
        price="The node has no [writable directory of its own](#the-directories), or stored events must never reach a "
        "disk.",
    ),
    Entry(
        setting="node.run_dir",
        value=Computed(_run_dir, "`/run/wampha`, or `NAME.run` beside the file"),
        release="0.12",
        former="`wampha reload`, `drain` and `backup` cannot reach the node. SIGHUP still reloads it.",
        price="The node has no [writable directory of its own](#the-directories).",
    ),
    Entry(
        setting="node.drain.move_sessions",
        value=True,
        release="0.12",
        former="No session [moves](cluster.md#sessions-move). A stopping node disconnects all its clients, which miss "
        "events until they reconnect.",
        price="Each restart must make clients log in again, or your limits leave no room for their [second "
        "connections](cluster.md#sessions-move).",
    ),
    Entry(
        setting="limits.acknowledge_on_disk",
        value=Computed(_with_data_dir, "`true`, unless `node.data_dir` is null"),
        release="0.12",
        former="No event [waits for the disk](storage.md#waiting-for-the-disk). The losses of "
        "[G7b](guarantees.md#g7-stored-data-survives), G7e and G14b include acknowledged events.",
        price="Stored events must not [get slower](../../bench/FIGURES.md#recommended-defaults). Or a publisher on a "
        "standalone node needs PUBLISHED [before its own event](storage.md#when-stored-events-wait).",
    ),
    Entry(
        setting="limits.expire_leftovers",
        value=True,
        release="0.12",
        former="The events of a [removed history](ordered-histories.md#after-a-change-of-the-pattern) don't expire. "
        "Neither do the [random keys](jobs.md#what-becomes-a-job) that Wampha's libraries attach to jobs to prevent "
        "duplicates.",
        price="A removed history must keep its events until you add it again.",
    ),
    Entry(
        setting="limits.keep_reading_callees",
        value=True,
        release="0.12",
        former="A backend that exceeds a limit that you have set for [large calls](calls.md#2-large-calls) is paused "
        "instead of refused, so its answers wait too.",
        price="A backend sends more [large calls](calls.md#2-large-calls) than your limits allow, and does not repeat "
        "the refused ones.",
    ),
    Entry(
        setting="listeners[].mqtt.durable_sessions",
        value=True,
        release="0.12",
        former="A persistent session is [in its node's memory](mqtt.md#sessions-in-memory). It survives a planned "
        "stop of that node, but no crash. There are no shared subscriptions.",
        price="Offline devices of a cluster need [large messages](mqtt.md#large-messages-for-durable-sessions). **A "
        "durable session misses them**, while a session in memory gets them.",
    ),
    Entry(
        setting="listeners[].mqtt.extended_queues",
        value=True,
        release="0.12",
        former="A durable queue holds at most 64 MiB, also on a standalone node. It keeps [undeliverable "
        "messages](mqtt.md#extended-queues) until its client has read that far. These include deleted history events, "
        "and forbidden messages, which the client gets if you grant the permission later. If a node [withholds over "
        "1,000 messages](mqtt.md#while-the-nodes-configurations-differ) from a client, a later one disconnects that "
        "client even with QoS 1, not only with QoS 2.",
        price="A device must get the messages that were published before it had the permission. All MQTT listeners "
        "need the same value.",
    ),
    Entry(
        setting="monitoring.auth.confine_operators",
        value=True,
        release="0.12",
        former="An [operator with a `realm`](dashboard.md#an-operator-for-one-realm) and `access: act` can change or "
        "erase any realm. `realm` limits only watching, publishing, calling and the contents of jobs. `wampha check` "
        "warns, unless you write `false`.",
        price="An operator with a `realm` must also change other realms.",
    ),
    Entry(
        setting="realms[].call_queue_max",
        value=100,
        release="0.12",
        former="Calls fail instead of [waiting](calls.md#5-the-queue) while all callees are at their `concurrency`.",
        price="Callers need an error at once while all callees are busy.",
    ),
    Entry(
        setting="realms[].procedures[].balance",
        value="least_busy",
        release="0.12",
        former="Calls follow the registration's policy, and don't [avoid slow and crashing "
        "instances](calls.md#the-least-busy-instance).",
        price="Callees must get their calls in the exact rotation of `roundrobin`.",
    ),
    Entry(
        setting="realms[].retained_testaments",
        value=True,
        release="0.12",
        former="A testament's option `retain` has no effect.",
        price="Clients pass `retain` with a testament that must not replace the retained event.",
    ),
    Entry(
        setting="node.protect_data_dir",
        value=True,
        release="0.13",
        former="If its journal is [moved or deleted](storage.md#a-deleted-directory-or-an-unmounted-volume), a running "
        "node only shows the note `journal_displaced`, unless writes fail. If the directory was deleted, the node "
        "saves nothing until you create it again. If only the journal was deleted or replaced, the node writes it "
        "again, but only after the next stored event. It can write to the disk below an unmounted volume, or over "
        "another node's journal. It creates no `.gitignore`.",
        price="A script empties a node by deleting its data directory before it stops the node.",
    ),
    Entry(
        setting="cluster.lifelines",
        value=True,
        release="0.13",
        former="The cluster always needs 1.5 s to [notice a crash](cluster.md#a-node-crashes).",
        price="Your application gives a client a fixed time to return after its testament, will or `on_leave`. These "
        "events now come 1.5 s sooner after a crash, and you cannot [extend that time](cluster.md#a-node-crashes).",
    ),
    Entry(
        setting="cluster.wait_for_direct_links",
        value=True,
        release="0.13",
        former="A starting voter is ready before it has [direct links](../operate/changes.md#wait-for-direct-links), "
        "so a fast rolling restart can lose the quorum for some seconds. If your pods start within about ten seconds, "
        "set the chart's `minReadySeconds: 20`, also in a revision to which you may roll back. That value has no "
        "effect during `kubectl drain`.",
        price="A voter's start must not take up to 45 s longer while one of its links is broken.",
    ),
    Entry(
        setting="limits.only_acknowledgements_wait",
        value=True,
        release="0.13",
        former="A publisher's later messages [wait for the disk](storage.md#waiting-for-the-disk) too, and the node "
        "stops reading from it once 64 KiB of them are queued. A backend may then store only one event per sync, so "
        "give its stored events their own session. A durable MQTT subscription reaches the disks within two seconds. "
        "MQTT's PUBCOMP does not wait for the disk. So after a crash of most voters, a new message with QoS 2 can be "
        "dropped as a duplicate if it has the packet identifier, topic and payload of a recent one.",
        price="A backend's result must mean that its events are on disk, but it does not await their "
        "acknowledgements. Or sessions that mix stored events with other messages must not [delay all stored "
        "events](storage.md#when-stored-events-wait).",
    ),
    Entry(
        setting="limits.ordered_drains",
        value=True,
        release="0.13",
        former="If a stopping node [refuses a call](cluster.md#the-close), Wampha's library repeats it elsewhere. "
        "The client's later requests can overtake that call.",
        price="A client makes slow calls, publishes with a short timeout, and its session cannot move to another node. "
        "Its publications then wait for the reconnect, and can time out.",
    ),
    Entry(
        setting="limits.pace_moves",
        value=True,
        release="0.13",
        former="[Moves](cluster.md#sessions-move) ignore the load, so they can overload the nodes or an authorizer.",
        price="You restart nodes to have all subscriptions authorized again, and cannot wait while a slow authorizer "
        "is asked at its own pace. Or many clients ignore the offer to move, which would delay the others and prolong "
        "the drain.",
    ),
    Entry(
        setting="limits.report_unqueued_events",
        value=True,
        release="0.13",
        former="A WAMP or HTTP publisher gets no error if its event is [too large for an offline "
        "device](mqtt.md#large-messages-for-durable-sessions).",
        price="A publisher of large events retries after any error, so connected subscribers would get duplicates. Or "
        "a job publishes such events without catching the error, so it would run again.",
        dropped_in="0.14",
    ),
    Entry(
        setting="limits.trust_survivors",
        value=True,
        release="0.13",
        former="A [restart while another voter is down](storage.md#one-voter-is-down-and-another-restarts) always "
        "stops the cluster for a minute. [Without a data directory](storage.md#without-a-data-directory), the stored "
        "data is lost if a majority of the voters is down for over five seconds, even after clean stops.",
        price="You cannot accept the rare losses of [G7h](exceptions.md#exceptions-to-g7), or [undone "
        "deletions](storage.md#without-a-data-directory) without a data directory.",
    ),
    Entry(
        setting="realms[].procedures[].limit_repeats",
        value=True,
        release="0.14",
        former="Wampha's library repeats a `repeatable` call until its timeout, even if that call [crashes each "
        "backend](calls.md#a-call-that-ends-its-backend) that runs it.",
        price="Callees often lose their connection during a call, as devices on a mobile network do. Or a "
        "deployment ends instances [without a drain](../build/backends.md#deploy-without-failed-calls), so that a long "
        "call can lose three of them. Or an `on_missed` or `sequential` handler makes such calls, and must be retried "
        "within seconds. With this setting, its pauses grow to five minutes.",
    ),
    Entry(
        setting="node.rewrite_after_changes",
        value=50_000,
        release="0.14",
        former="A large journal gets no [early rewrites](storage.md#early-rewrites), so a start can take several times "
        "as long.",
        price="A large, busy store is on a disk that wears out or is slow, such as an SD card. [Early "
        "rewrites](storage.md#early-rewrites) write more.",
    ),
    Entry(
        setting="cluster.require_intact_majority",
        value=Computed(_with_data_dir, "`true`, unless `node.data_dir` is null"),
        release="0.15",
        former="Voters with new or damaged disks wait only a minute for a missing voter. Acknowledged events that "
        "only that voter has are [then lost](exceptions.md#exceptions-to-g7).",
        price="A new cluster must start with a voter missing. Or the data directories are temporary, and service "
        "matters more than stored data: with one dead voter and one empty or full disk, the cluster waits for you. "
        "A hanging or read-only disk counts like a dead voter.",
    ),
)


def profiles_up_to(profile: str | None) -> tuple[str, ...]:
    """Return a profile and all earlier ones. A file without `defaults` has none."""
    return () if profile is None else PROFILES[: PROFILES.index(profile) + 1]


def table_of(profile: str) -> Mapping[str, object]:
    """Return the values of a profile, by setting."""
    releases = profiles_up_to(profile)
    added = (entry for entry in ENTRIES if entry.release in releases)
    return {entry.setting: entry.value for entry in added if entry.dropped_in not in releases}
