"""Under `stored`, two changed values don't stay swapped on a line with a long round trip (protocol rule 644)."""

from __future__ import annotations

import time
from functools import partial
from pathlib import Path

from tests.chaos.proxy import Weather
from tests.integration.uplinks.streams import add_shared_pattern, break_line, let_users_watch, retain, retained_values
from tests.support.nodes import START_S, eventually
from tests.support.sites import Sites

OUTAGES = 3  # not each one leaves the values swapped
SWAP_S = 3.0  # the sites also agree briefly while a swap is under way


def agree(sites: Sites) -> bool:
    return retained_values(sites.hub, "shared.") == retained_values(sites.edge, "shared.")


def test_both_sites_end_with_the_same_value(tmp_path: Path) -> None:
    with Sites(tmp_path) as sites:
        let_users_watch(sites)
        add_shared_pattern(sites)
        sites.wire.set(Weather(delay_s=0.15))
        sites.start().wait_until_linked()
        for number in range(OUTAGES):
            break_line(sites)
            retain(sites.hub, f"shared.mode{number}", "older")
            time.sleep(1)
            retain(sites.edge, f"shared.mode{number}", "younger")
            sites.wire.mend()
            for pause_s in (0, SWAP_S):
                time.sleep(pause_s)
                eventually(partial(agree, sites), START_S, f"the sites agree after outage {number}", poll_s=0.3)
