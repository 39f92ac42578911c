"""`wampha plugin test`: call a plug-in's function without a router."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Any

import click
from pydantic import ValidationError

from wampha.cli.escapes import escape_controls
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.config.load import examine
from wampha.config.plugins import PluginSettings
from wampha.errors import ConfigError
from wampha.extensions.plugins.extension import load, missing_function
from wampha.extensions.plugins.values import PluginFailed
from wampha.limits import Limits


@click.group()
def plugin() -> None:
    """Try a WebAssembly plug-in without a router.

    \b
        wampha plugin test shop.wasm check < order.json
    """


@plugin.command()
@click.argument("module")
@click.argument("function")
@click.option(
    "-c", "--config", "path", type=click.Path(path_type=Path), help="use the plug-in named MODULE in this file"
)
@click.option("--set", "values", multiple=True, metavar="KEY=VALUE", help="add a value to the plug-in's `config`")
@click.option("--fuel", type=int, help="the maximum number of instructions")
def test(*, module: str, function: str, path: Path | None, values: tuple[str, ...], fuel: int | None) -> None:
    """Call FUNCTION of the file MODULE with the JSON on standard input, and print its answer.

    The limits are those of a node. The plug-in's log lines and the fuel that it used go to standard error. If the input
    has `args` or `kwargs`, the answer must be that of a payload check.

    The exit status is 0 for any valid answer, also a refusal, and 1 if the plug-in fails.

    \b
        wampha plugin test shop.wasm check < order.json
        wampha plugin test shop.wasm check --set currency=EUR < order.json
        wampha plugin test shop check -c config.yaml < order.json
    """
    settings, limits = _settings(module, path, values, fuel)
    try:
        loaded = load(settings, lambda level, text: click.echo(f"{level}: {text}", err=True))
        if function not in loaded.functions:
            raise CommandFailed(Exit.USAGE, missing_function(function, loaded.functions))
        given = _read_input()
        data = json.dumps(given, ensure_ascii=False, separators=(",", ":")).encode(errors="replace")
        output, _ = loaded.call(function, data, limits, checks_payload="args" in given or "kwargs" in given)
    except PluginFailed as failed:
        raise CommandFailed(Exit.FAILED, f"{module} failed: {failed}") from None
    click.echo(escape_controls(json.dumps(json.loads(output), ensure_ascii=False)))
    click.echo(f"fuel: {loaded.fuel_used} of {settings.fuel}", err=True)


def _settings(
    module: str, path: Path | None, values: tuple[str, ...], fuel: int | None
) -> tuple[PluginSettings, Limits]:
    if any("=" not in each for each in values):
        raise CommandFailed(Exit.USAGE, "--set needs KEY=VALUE")
    fields: dict[str, Any] = {"name": "test", "module": module, "config": {}}
    limits = Limits()
    try:
        if path is not None:
            settings = examine(path).settings
            named = {each.name: each for each in settings.plugins}
            if module not in named:
                raise CommandFailed(
                    Exit.USAGE, f'{path} has no plug-in "{module}"; it has: {", ".join(named) or "none"}'
                )
            fields = dict(named[module])
            limits = settings.limits
        fields["config"] = fields["config"] | dict(each.split("=", 1) for each in values)
        return PluginSettings.model_validate(fields if fuel is None else {**fields, "fuel": fuel}), limits
    except ConfigError as error:
        raise CommandFailed(Exit.USAGE, str(error)) from None
    except ValidationError as error:
        first = error.errors()[0]
        raise CommandFailed(Exit.USAGE, f"{first['loc'][0]}: {first['msg'].removeprefix('Value error, ')}") from None


def _read_input() -> dict[str, Any]:
    if sys.stdin.isatty():
        raise CommandFailed(Exit.USAGE, "give the function's input on standard input, as in: < input.json")
    try:
        given = json.loads(sys.stdin.buffer.read())
    except (ValueError, RecursionError) as error:
        raise CommandFailed(Exit.USAGE, f"standard input is not JSON: {error}") from None
    if not isinstance(given, dict):
        raise CommandFailed(Exit.USAGE, 'standard input must be a JSON object, such as {"args": [], "kwargs": {}}')
    return given
