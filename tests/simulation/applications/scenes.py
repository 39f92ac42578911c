"""Applications that few seeds come close to. Each showed that a simpler rule for calls is worse."""

from __future__ import annotations

from tests.simulation.applications.model.application import (
    CRASH,
    UNLIMITED,
    Application,
    Backend,
    Greed,
    Incident,
    Load,
    Refusals,
    Transfer,
)

SCENES = {
    # A budget that counts only pending calls misses those that have timed out, and that the device has not yet read.
    "expired-calls": Application(
        seed=0,
        kind="devices",
        backends={"device": Backend(1, "blocking", 1, duration_s=0.01)},
        budget_bytes=16 * 1024 * 1024,
        incident=Incident(service="device"),
        transfer=Transfer("updater", calls=240, call_bytes=500_000, window=20, timeout_s=1, link_bytes_per_s=500_000),
    ),
    # Ejecting a copy after five crashes in a row idles the only free one.
    "bad-inputs": Application(
        seed=0,
        kind="batch",
        backends={"work": Backend(2, "pooled", 1, duration_s=0.2, concurrency=1)},
        queue=100,
        long_call_s=1,
        greed=Greed("backend", sessions=1, topics=0, calls=66, window=66, from_s=2),
        refusals=Refusals(CRASH, share=0, first=6),
    ),
    # An overload limit that grows by one in each round is too slow for logins that have time for two rounds.
    "slow-logins": Application(
        seed=0,
        kind="visits",
        backends={
            "work": Backend(1, "parallel", UNLIMITED, duration_s=0.01),
            "authenticator": Backend(1, "parallel", UNLIMITED, duration_s=3.5, spread=0),
        },
        load=Load("crowd", users=300, from_s=1, over_s=1),
    ),
}
