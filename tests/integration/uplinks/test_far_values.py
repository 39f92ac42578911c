"""Under `stored`, two changed values don't stay swapped on a line with a long round trip (protocol rule 644)."""

from __future__ import annotations

import time
from pathlib import Path

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import add_shared_pattern, break_line, let_users_watch, retain, retained_values
from tests.support.nodes import START_S, eventually
from tests.support.sites import Sites

TOPIC = "shared.mode"


def test_the_sites_younger_value_wins_at_both_sites(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        add_shared_pattern(sites)
        sites.wire.set(Weather(delay_s=0.15))
        sites.start().wait_until_linked()
        break_line(sites)
        retain(sites.hub, TOPIC, "older")
        time.sleep(3)  # more than the time between the two lists of a comparison
        retain(sites.edge, TOPIC, "younger")
        sites.wire.mend()

        def values() -> list[str]:
            return [retained_values(site, TOPIC)[TOPIC] for site in sites.all]

        for _ in range(2):  # they also agree briefly while a swap is under way
            sites.wait_until_linked()
            eventually(lambda: values() == ["younger"] * 2, START_S, "both agree", lambda: str(values()), poll_s=0.2)
