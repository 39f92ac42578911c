"""A command that can delete data or end sessions ignores no part of its command line."""

from __future__ import annotations

import click
import pytest

from wampha.cli import SECTIONS, main
from wampha.cli.operate.strict_command import StrictCommand

# command -> a command line that has all its arguments
STRICT = {
    "accept-loss": "c",
    "drain": "--keep-running",
    "forget": "d",
    "jobs": "mail --delete all",
    "kill": "7",
    "reload": "--strict",
    "restore": "monday.backup",
    "stored": "com --delete --realm shop",
}
DELETE_NOTHING = {
    *("status", "problems", "sessions", "session", "topics", "procedures", "sites", "trace"),
    *("take-back", "rebalance", "log-level", "backup"),
}


def parse(name: str, options: str) -> click.Context:
    command = main.get_command(click.Context(main), name)
    assert isinstance(command, StrictCommand)
    return command.make_context(name, f"{STRICT[name]} -c a.yaml {options}".split())


def test_each_command_for_a_cluster_is_strict_or_known_to_delete_nothing() -> None:
    assert {*SECTIONS["Inspect a cluster"], *SECTIONS["Operate a cluster"]} == STRICT.keys() | DELETE_NOTHING


@pytest.mark.parametrize("name", STRICT)
def test_an_unknown_or_repeated_option_is_refused(name: str) -> None:
    assert parse(name, "").params["config"].name == "a.yaml"
    with pytest.raises(click.UsageError, match=r"--weeks.*\nThe options are: .*--config"):
        parse(name, "--weeks 4")
    with pytest.raises(click.UsageError, match="--config is given twice"):
        parse(name, "--config b.yaml")


@pytest.mark.parametrize("name", sorted(STRICT.keys() - {"accept-loss"}))  # that takes any number of voters
def test_a_surplus_argument_is_refused(name: str) -> None:
    with pytest.raises(click.UsageError, match="extra argument"):
        parse(name, "4w")
