"""The interface of a feature. To add one, write a module in `features/`, and list its class in `features/every.py`."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from tests.endurance.records import Run
from tests.endurance.verdict import Verdict

if TYPE_CHECKING:
    from tests.endurance.load import Load


@dataclass
class Config:
    """One node's configuration, and those parts of it that features extend."""

    directory: Path  # the working directory of all nodes
    settings: dict[str, Any]
    realm: dict[str, Any]  # the load's realm; its first role is that of most clients
    listener: dict[str, Any]  # the main listener
    realm_name: str
    clients_address: str


class Feature:
    """A feature's configuration, clients and checks. Clients only record, and checks read only the records."""

    effects: ClassVar[tuple[str, ...]] = ()  # a run fails unless clients have recorded each of these with `saw`

    def configure(self, config: Config) -> None:
        """Turn the feature on. Called for each node."""

    def start(self, load: Load) -> None:
        """Add the clients. Called in the process of the load."""

    def check(self, run: Run, verdict: Verdict) -> None:
        """Compare the records with the manual's promises."""
