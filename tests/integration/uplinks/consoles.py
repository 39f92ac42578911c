"""Real sites with their commands and monitoring ports."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from tests.support.commands import Commands, Done
from tests.support.nodes import REALM, START_S, eventually
from tests.support.ports import free_ports
from tests.support.sites import Site, Sites
from tests.support.web import ask


class Console:
    """The commands and the monitoring port of a site's only node."""

    def __init__(self, site: Site, wampha: Commands) -> None:
        (self.port,) = free_ports(1)
        self.url: Final = f"http://127.0.0.1:{self.port}/"
        self._site: Final = site
        self._wampha: Final = wampha
        self._file: Final = site.folder / f"{site.first.name}.yaml"
        login = {"operators": {"ops": {"access": "read", "ticket": "ops-password"}}, "public_overview": True}
        site.first.settings["monitoring"] = {"endpoint": f"tcp:{self.port}:interface=127.0.0.1", "auth": login}
        site.first.settings["node"]["run_dir"] = str(site.folder / f"{site.name}-run")

    def run(self, *arguments: str) -> Done:
        return self._wampha(*arguments, "-c", str(self._file))

    def reload(self, *arguments: str) -> Done:
        self._file.write_text(json.dumps(self._site.first.settings))
        return self.run("reload", *arguments)

    def status(self) -> Any:
        return json.loads(ask(self.port, "/status").text)

    def metrics(self) -> str:
        return ask(self.port, "/metrics").text

    def wait_for_states(self, **states: str) -> None:
        def has_states() -> bool:
            return {each["name"]: each["state"] for each in self.status()["uplinks"]} == states

        eventually(has_states, START_S, f"the states {states}", self._site.log)

    def wait_for_sites(self, count: int) -> None:
        eventually(lambda: self.status()["sites"] == {REALM: count}, START_S, f"{count} sites", self._site.log)


class Watched(Sites):
    """Sites with a console each. Only the hub admits sites."""

    def __init__(self, folder: Path, wampha: Commands) -> None:
        super().__init__(folder)
        self.edge.realm["roles"].remove(self.edge.site_role)
        self.at_hub: Final = Console(self.hub, wampha)
        self.at_edge: Final = Console(self.edge, wampha)


def row_of(name: str, output: str) -> list[str]:
    return next(line.split() for line in output.splitlines() if line.startswith(name))
