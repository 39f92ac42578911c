"""Generate the command-line reference from the `wampha` command itself. Run by `make reference`."""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click

from wampha.cli import SECTIONS, main
from wampha.cli.client.target import NAMES, router_options

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference" / "cli.md"
_COMMON_MIN: Final = 4  # an option that this many commands have is described once
_BEGINNING: Final = """\
# The command line

`wampha` runs, checks and inspects nodes. It is also a WAMP client, for trying a router and for scripts.
`make reference` generates this page from the text of `wampha COMMAND --help`.

The client commands (`pub`, `sub`, `call`, `register`, `bench`) print readable text on a terminal. Otherwise they
print one JSON object per line. `status` prints a table, or JSON with `--json`. All other messages go to standard error.
Ctrl-C stops any command cleanly.
"""


def page() -> str:
    uses = Counter(row for path in commands() for row in _own_options(command_at(path)))
    common = [row for row, count in uses.items() if count >= _COMMON_MIN]
    parts = [_BEGINNING, *_overview(), *_exits(), *_shared(), *_common(common)]
    for heading, section in SECTIONS.items():
        parts.append(f"## {heading}\n")
        parts += (part for path in commands() if path[0] in section for part in _chapter(path, common))
    return "\n".join(parts)


def commands() -> Iterator[tuple[str, ...]]:
    """Yield each command as a tuple of words. A group such as `bench` precedes its subcommands."""

    def below(group: click.Group, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        for name in group.list_commands(click.Context(group)):
            yield (*path, name)
            inner = command_at((*path, name))
            if isinstance(inner, click.Group):
                yield from below(inner, (*path, name))

    yield from below(main, ())


def command_at(path: tuple[str, ...]) -> click.Command:
    """Return the command with these words."""
    command: click.Command = main
    for name in path:
        assert isinstance(command, click.Group)
        found = command.get_command(click.Context(command), name)
        assert found is not None, path
        command = found
    return command


def examples(path: tuple[str, ...]) -> list[str]:
    """Return the example lines from a command's help."""
    return [line[4:] for line in _help(command_at(path)).splitlines() if line.startswith("    ")]


def _help(command: click.Command) -> str:
    return inspect.cleandoc(command.help or "").replace("\b", "")


def _overview() -> list[str]:
    rows = [
        (heading, ", ".join(f"[`{name}`](#wampha-{name})" for name in section)) for heading, section in SECTIONS.items()
    ]
    return _table(("task", "commands"), rows)


def _exits() -> list[str]:
    lines = _help(main).partition("Exit status:")[2].strip("\n").splitlines()
    rows = [re.split(r"\s{2,}", line.strip(), maxsplit=1) for line in lines]
    return ["## Exit status\n", *_table(("status", "meaning"), [(f"`{code}`", meaning) for code, meaning in rows])]


def _shared() -> list[str]:
    @click.command()
    @router_options
    def anything() -> None:
        """Stand in for any client command."""

    words = (
        "`pub`, `sub`, `call`, `register` and `bench` accept these options, or the matching environment variables:\n"
    )
    table = _table(("option", "variable", "meaning"), [_with_variable(*row) for row in _options(anything, ())])
    return ["## Options of commands that talk to a router\n", words, *table, *_proxies()]


def _with_variable(option: str, meaning: str) -> tuple[str, str, str]:
    """Move the environment variable from an option's meaning to its own cell."""
    found = re.search(r"env var: (\w+)(; )?", meaning)
    assert found is not None, option
    return option, f"`{found[1]}`", meaning.replace(found[0], "").removesuffix("[]")


def _common(rows: list[tuple[str, str]]) -> list[str]:
    words = "Commands that inspect or manage a node share these options. Each command lists those that it accepts.\n"
    return ["## Common options\n", words, *_table(("option", "meaning"), rows)]


def _proxies() -> list[str]:
    rows = [
        ("`HTTPS_PROXY`", "`wss://`"),
        ("`WS_PROXY`", "`ws://`, also with a login"),
        ("`HTTP_PROXY`", "`ws://`, and the `http://` of `status`"),
        ("`ALL_PROXY`", "RawSocket, and any URL whose own variable is not set"),
        ("`NO_PROXY`", "comma-separated hosts, domains and networks to reach directly; `*` for all"),
    ]
    return [
        "## Behind a company's proxy\n",
        "Like curl, these commands and `status` read the proxy from these variables, in upper or lower case:\n",
        *_table(("variable", "for"), rows),
        "A proxy can read a login without TLS. So such a login uses no other variable than `WS_PROXY`.\n",
        "Write a proxy as `http://HOST:PORT` or `http://USER:PASSWORD@HOST:PORT`, with `%40` for `@`. Use `https://`\n"
        "if the proxy itself uses TLS. Many proxies allow only port 443.\n",
        "The commands connect directly to loopback addresses, and also if the proxy fails. Nodes never use these\n"
        "variables for their links to each other.\n",
    ]


def _chapter(path: tuple[str, ...], common: list[tuple[str, str]]) -> list[str]:
    command, title = command_at(path), " ".join(("wampha", *path))
    rows = _own_options(command)
    own = [row for row in rows if row not in common]
    names = ", ".join(f"`{option.split()[0].strip('`,')}`" for option, meaning in rows if (option, meaning) in common)
    context = click.Context(command, info_name=title)
    arguments = [piece for each in command.params for piece in each.get_usage_pieces(context)]
    return [
        f"{'#' * (len(path) + 2)} `{title}`\n",
        *([f"    {title} {' '.join(arguments)}\n"] if arguments else ()),
        *_description(path),
        *(_table(("option", "meaning"), own) if own else ()),
        *([f"[Common options](#common-options): {names}.\n"] if names else ()),
    ]


def _description(path: tuple[str, ...]) -> Iterator[str]:
    """Yield the help's paragraphs, with examples as code blocks. A group omits those that its subcommands show."""
    command = command_at(path)
    below = {line for other in commands() if other[:-1] == path for line in examples(other)}
    for paragraph in re.split(r"\n\s*\n", _help(command)):
        lines = [line for line in paragraph.splitlines() if line.strip()]
        prose = [line.strip() for line in lines if not line.startswith("    ")]
        shown = [line[4:] for line in lines if line.startswith("    ") and line[4:] not in below]
        if prose:
            yield " ".join(prose).replace("<", "&lt;") + "\n"
        if shown:
            yield "\n".join(["```console", *(f"$ {line}" for line in shown), "```\n"])


def _own_options(command: click.Command) -> list[tuple[str, str]]:
    """Return a command's options, without those that all client commands have."""
    return _options(command, NAMES if {each.name for each in command.params}.issuperset(NAMES) else ())


def _options(command: click.Command, left_out: tuple[str, ...]) -> list[tuple[str, str]]:
    context = click.Context(command, show_default=False)
    given = [each for each in command.params if isinstance(each, click.Option) and each.name not in left_out]
    records = [option.get_help_record(context) for option in given]
    return [(f"`{option.removesuffix(' RANGE')}`", _ranges(meaning)) for option, meaning in filter(None, records)]


def _ranges(meaning: str) -> str:
    """Write click's `1<=x<=5` and `x>=1` in words."""
    return re.sub(r"\bx>=", "at least ", meaning.replace("<=x<=", " to "))


def _table(head: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> list[str]:
    cells = [tuple(" ".join(cell.split()).replace("|", "\\|").replace("<", "&lt;") for cell in row) for row in rows]
    return [*(f"| {' | '.join(row)} |" for row in (head, ("---",) * len(head), *cells)), ""]


if __name__ == "__main__":
    PAGE.write_text(page())
    print(f"written: {PAGE}")
