"""The generated pages are up to date."""

from __future__ import annotations

import re
from pathlib import Path

import click
import pytest

from tools.chart import generate
from tools.docs import api_javascript, api_python, commands, metrics, problems, reference
from wampha.cli.client.target import NAMES
from wampha.config.schema import Settings


def test_the_configuration_reference_is_current() -> None:
    assert reference.PAGE.read_text() == reference.page(), "run: make reference"
    assert reference.INTERNAL_PAGE.read_text() == reference.internal_page(), "run: make reference"


def test_the_manual_of_the_command_is_current() -> None:
    assert commands.PAGE.read_text() == commands.page(), "run: make reference"


def test_the_manual_has_every_option_of_every_command() -> None:
    shared, *chapters = re.split(r"^##+ (?=`wampha )", commands.PAGE.read_text(), flags=re.MULTILINE)
    shared, _, common = shared.partition("## Common options")
    told = {chapter.partition("\n")[0]: chapter for chapter in chapters}
    for path in commands.commands():
        command = commands.command_at(path)
        chapter = told[f"`{' '.join(('wampha', *path))}`"]
        rows = re.findall(r"^\| `(.*?)`", chapter, flags=re.MULTILINE)
        named = re.findall(r"`(.*?)`", chapter.partition("[Common options]")[2])
        if "(#common-options): the connection options" in chapter:
            named += commands.CONNECTION_OPTIONS
        rows += [row for row in re.findall(r"^\| `(.*?)`", common, re.MULTILINE) if row.split()[0].strip(",") in named]
        if {each.name for each in command.params}.issuperset(NAMES):
            rows += re.findall(r"^\| `(.*?)`", shared, flags=re.MULTILINE)
        options = [each.opts[-1] for each in command.params if isinstance(each, click.Option) and not each.hidden]
        assert [option for option in options if not any(option in row.split() for row in rows)] == [], path


def test_the_reference_of_the_python_client_is_current() -> None:
    assert api_python.PAGE.read_text() == api_python.page(), "run: make reference"


def test_the_reference_of_the_javascript_client_is_current() -> None:
    assert api_javascript.stamp() in api_javascript.PAGE.read_text(), "run: make reference"


@pytest.mark.parametrize("page", [api_javascript.PAGE, api_python.PAGE], ids=["javascript", "python"])
def test_each_link_in_a_clients_docstrings_has_a_target(page: Path) -> None:
    text = re.sub(r"(?s)```.*?```|`.*?`", "", page.read_text().lower())
    used = set(re.findall(r"\[(\w[\w\s]*)\](?![(:])", text))
    defined = set(re.findall(r"(?m)^\[(.*)\]: ", text))
    assert used
    assert used - defined == set(), "edit tools/docs/api_links.py"


def test_the_tables_of_metrics_are_current() -> None:
    assert metrics.PAGE.read_text() == metrics.page(), "run: make reference"
    assert metrics.INTERNAL_PAGE.read_text() == metrics.internal_page(), "run: make reference"


def test_no_guide_or_alert_needs_an_internal_limit_or_metric() -> None:
    root = reference.PAGE.parents[2]
    guides = [page for part in ("start", "build", "operate", "migrate") for page in root.glob(f"docs/{part}/*.md")]
    files = [*guides, root / "helm/wampha/files/alerts.yaml", root / "helm/wampha/files/dashboard.json"]
    words = {word for file in files for word in re.findall(r"\w+", file.read_text())}
    internal = {*reference.INTERNAL_LIMITS, *(family.name for family in metrics.internal_families())}
    assert words & internal == set()


def test_the_list_of_problems_is_current() -> None:
    assert problems.PAGE.read_text() == problems.page(), "run: make reference"


def test_the_list_of_problems_has_each_kind_that_the_code_reports() -> None:
    assert problems.reported_kinds() == set(problems.MEANINGS), "edit tools/docs/problems.toml"


def test_the_generated_chart_files_are_current() -> None:
    """The schema of its values is made from that of the configuration."""
    assert (generate.CHART / "values.schema.json").read_text() == generate.schema_text(), "run: make chart"
    assert (generate.CHART / "files" / "live.yaml").read_text() == generate.live_text(), "run: make chart"


def test_the_configuration_reference_names_every_key() -> None:
    """The page describes shared keys only once, which must not drop any."""
    schema = Settings.model_json_schema()
    keys = {key for section in (schema, *schema["$defs"].values()) for key in section["properties"]}
    pages = reference.page() + reference.internal_page()
    named = {part for name in re.findall(r"^\| `(.*?)`|\[`(\w+)`\]", pages, re.MULTILINE) for part in name}
    assert keys - {key for name in named for key in name.split(".")} == set()
