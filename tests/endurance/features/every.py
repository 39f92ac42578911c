"""The features of `make endurance`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tests.endurance.feature import Feature
from tests.endurance.features import (
    backends,
    bridge,
    calls,
    components,
    durable,
    events,
    former_files,
    jobs,
    mqtt,
    ordered,
    permissions,
    plugins,
    presence,
    queues,
    registrations,
    resumable,
    retained,
    sessions,
    tokens,
    transports,
    wills,
)
from tests.endurance.records import Run
from tests.endurance.verdict import Verdict

FEATURES: Final[tuple[Feature, ...]] = (
    sessions.Sessions(),
    tokens.Tokens(),
    permissions.Permissions(),
    plugins.Plugins(),
    events.Events(),
    ordered.OrderedHistories(),
    retained.RetainedEvents(),
    presence.Presence(),
    calls.PackageCalls(),
    registrations.Registrations(),
    backends.Backends(),
    jobs.Jobs(),
    components.Components(),
    resumable.ResumableSessions(),
    transports.Transports(),
    bridge.HttpBridge(),
    mqtt.Mqtt(),
    durable.Durable(),
    former_files.FormerFiles(),
    queues.Queues(),
    wills.Wills(),
)


def check(run: Run, features: Iterable[Feature] = FEATURES) -> Verdict:
    verdict = Verdict()
    for record in run.judged("error"):
        verdict.broken(record.at, "error", f"{record.who}: {record.detail}")
    for feature in features:
        feature.check(run, verdict)
    return verdict


def unseen_effects(run: Run, features: Iterable[Feature] = FEATURES) -> list[str]:
    seen = {record.uri for record in run.all("saw")}
    return [effect for feature in features for effect in feature.effects if effect not in seen]
