"""Print the interfaces that the code in a directory declares, as JSON: `python declared.py DIRECTORY`.

This script runs in its own process, because it imports that code. It must work with every release.
"""

from __future__ import annotations

import importlib
import inspect
import json
import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, get_args

import click
import txaio
import yaml
from click.testing import CliRunner

Entries = Iterator[tuple[str, str, str]]  # heading, name and value, as in `record.py`
Schema = dict[str, Any]

_ABSENT: Final = object()
_URI: Final = re.compile(r'"(wampha\.revoked[a-z_.]*|wamp(?:ha)?\.(?:\w+\.on_\w+|error\.\w+|close\.\w+))"')
_CLASSES: Final = ("wampha.components.to_http.Forwarder", "wampha.components.to_http.Callee")
_PROGRAMS: Final = ("wampha.observe.probe", "wampha.__main__", "crossbar")
# A running node starts these by their name or path, also after another release was installed over its files.
_CHILD_MODULES: Final = ("wampha.node.workers.process", "wampha.components.run_class")
_CHILD_SCRIPTS: Final = ("wampha/web/child/main.py", "wampha/supervisor/launch.py", "wampha/supervisor/guard.py")
# Settings contain instances of these, although no field has them as its type.
_STRING_CLASSES: Final = (("wampha.config.plugins", "ModuleFile"), ("wampha.config.yaml_document", "ReferencedValue"))


def _module(*names: str) -> Any:
    """Import the first of these modules that the code has. Return None if it has none."""
    for name in names:
        if Path(sys.path[0], *name.split(".")).with_suffix(".py").exists():
            return importlib.import_module(name)
    return None


def _range(low: Any, high: Any, excludes_low: bool = False) -> str:
    if low is None and high is None:
        return ""
    return f"[{'>' * excludes_low}{'' if low is None else low}..{'' if high is None else high}]"


# ---- configuration keys and chart values


class Keys:
    """The keys of a JSON Schema, by their path in a file. The names of the schema's definitions do not matter."""

    def __init__(self, kind: str, schema: Schema) -> None:
        self._kind: Final = kind
        self._schema: Final = schema

    def entries(self, values: Any = _ABSENT) -> Entries:
        """List all keys. `values` overrides the schema's defaults, as a chart's values.yaml does."""
        yield self._kind, "(file)", self._types(self._schema)
        yield from self._below("", "", self._schema, values)
        for form in self._schema["$defs"]["Reference"]["oneOf"]:
            yield self._kind, f"(any scalar).{form['required'][0]}", "string"

    def _below(self, section: str, key: str, schema: Schema, values: Any) -> Entries:
        """List the keys inside the value of `key`, which is in the section with the path `section`."""
        for form in self._forms(schema):
            path = f"{section}.{key}".strip(".")
            if "discriminator" in schema:  # `type` selects one of several sections
                path += f"<{self._forms(form['properties']['type'])[0]['const']}>"
                yield f"{self._kind} {path}", "(section)", self._type(form)
            for name, member in self._members(form).items():
                given = values.get(name, _ABSENT) if isinstance(values, dict) else _ABSENT
                default = "" if given is _ABSENT and name in form.get("required", ()) else self._default(member, given)
                place = (section, key + name) if name in ("[]", ".*") else (path, name)
                yield f"{self._kind} {place[0]}".strip(), place[1], self._types(member) + default
                yield from self._below(*place, member, given)

    def _members(self, form: Schema) -> dict[str, Schema]:
        """Return an object's keys, with `.*` for free names. For a list, return its items as `[]`."""
        if form.get("type") == "array":
            return {"[]": form.get("items", {})}
        if form.get("type") != "object":
            return {}
        free = form.get("additionalProperties", True)
        return {**form.get("properties", {}), **({} if free is False else {".*": {} if free is True else free})}

    def _forms(self, schema: Schema) -> list[Schema]:
        """Return the alternatives that a schema allows, without `{env: ...}` and `{file: ...}`."""
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            return [] if name == "Reference" else self._forms(self._schema["$defs"][name])
        if options := schema.get("anyOf") or schema.get("oneOf"):
            return [form for option in options for form in self._forms(option)]
        if "enum" in schema:
            return [{"const": value} for value in schema["enum"]]
        if isinstance(schema.get("type"), list):
            return [{**schema, "type": name} for name in schema["type"]]
        return [schema]

    def _types(self, schema: Schema) -> str:
        return " | ".join(dict.fromkeys(map(self._type, self._forms(schema))))

    def _type(self, form: Schema) -> str:
        if "const" in form:
            return json.dumps(form["const"])
        low = next((form[key] for key in ("exclusiveMinimum", "minimum", "minLength", "minItems") if key in form), None)
        high = next((form[key] for key in ("maximum", "maxLength", "maxItems") if key in form), None)
        needs = f"({' '.join(sorted(form['required']))})" if form.get("required") else ""
        return form.get("type", "any") + _range(low, high, "exclusiveMinimum" in form) + needs

    def _default(self, schema: Schema, given: Any) -> str:
        if isinstance(given, dict) and any("properties" in form for form in self._forms(schema)):
            return " = {}"  # its keys have their own entries
        value = self._pruned(schema, schema.get("default", _ABSENT)) if given is _ABSENT else given
        return "" if value is _ABSENT else f" = {json.dumps(value, sort_keys=True)}"

    def _pruned(self, schema: Schema, value: Any) -> Any:
        """Remove the keys that have their own default from a section's default, so that a new key changes nothing."""
        for form in self._forms(schema):
            if isinstance(value, list) and "items" in form:
                return [self._pruned(form["items"], each) for each in value]
            if isinstance(value, dict) and (keys := form.get("properties")):
                differing = [name for name in value if value[name] != keys.get(name, {}).get("default", _ABSENT)]
                return {name: self._pruned(keys.get(name, {}), value[name]) for name in differing}
        return value


def _settings(root: Path) -> Entries:
    yield from Keys("config", _module("wampha.config.json_schema").json_schema()).entries()
    chart = root / "helm" / "wampha"
    values = yaml.safe_load((chart / "values.yaml").read_text())
    yield from Keys("chart", json.loads((chart / "values.schema.json").read_text())).entries(values)


# ---- commands


def _commands() -> Entries:
    main = importlib.import_module("wampha.cli").main
    yield from _command("wampha", main)
    has_start = CliRunner().invoke(main, ["start", "-h"]).exit_code == 0
    for name in ("start", "stop", "status", "check", "init", "upgrade", "version"):
        if has_start and CliRunner().invoke(main, [name, "-h"], prog_name="crossbar").exit_code == 0:
            yield "command crossbar", name, ""
    for name, letter, default, *_ in _module("wampha.tap").Options.optParameters:
        for spelling in (f"--{name}", *([f"-{letter}"] if letter else [])):
            yield "command twistd wampha", spelling, f"string = {json.dumps(default)}"


def _command(path: str, command: click.Command) -> Entries:
    heading, context = f"command {path}", click.Context(command, info_name="wampha")
    arguments = [each for each in command.params if isinstance(each, click.Argument)]
    names = {each: [f"argument {place}"] for place, each in enumerate(arguments, 1)}
    names |= {each: [*each.opts, *each.secondary_opts] for each in command.params if each not in names}
    needs = " ".join(sorted(names[each][-1].replace(" ", "") for each in command.params if each.required))
    yield heading, "(usage)", f"command({needs})" if needs else "command"
    for parameter, spellings in names.items():
        default = parameter.to_info_dict()["default"]
        shown = "" if callable(default) or parameter.required else f" = {json.dumps(default, default=str)}"
        for spelling in spellings:
            yield heading, spelling, _parameter_type(parameter) + shown
        for variable in [parameter.envvar] if isinstance(parameter.envvar, str) else parameter.envvar or ():
            yield heading, f"${variable}", ""
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            yield from _command(f"{path} {name}", command.get_command(context, name))


def _parameter_type(parameter: click.Parameter) -> str:
    kind = parameter.type
    if getattr(parameter, "is_flag", False):
        types = ["flag"]
    elif isinstance(kind, click.Choice):
        types = [json.dumps(choice) for choice in kind.choices]
    elif isinstance(kind, click.types.IntParamType | click.types.FloatParamType):
        limits = _range(getattr(kind, "min", None), getattr(kind, "max", None), getattr(kind, "min_open", False))
        types = [("integer" if isinstance(kind, click.types.IntParamType) else "number") + limits]
    else:
        types = ["string"]
    return " | ".join([*types, *(["repeated"] if parameter.multiple or parameter.nargs == -1 else [])])


# ---- other names


def _labels() -> Entries:
    """List the metrics' labels. A node's answer shows only those that currently have a sample."""
    tables = _module("wampha.observe.prometheus", "wampha.observe.exposition")
    for family in (*tables.GAUGES, *tables.COUNTERS, tables.LINK_HISTOGRAM):
        for label in family.labels:
            yield "labels", f"{family.name}{{{label}}}", ""


def _uris(root: Path) -> Entries:
    """List the topics, errors and close reasons in the source. Some of them appear only after a rare fault."""
    for file in (root / "wampha").rglob("*.py"):
        for uri in _URI.findall(file.read_text()):
            yield "topics" if ".on_" in uri else "reasons", uri, ""


def _modules() -> Entries:
    for path in _CLASSES:
        module, _, name = path.rpartition(".")
        if isinstance(getattr(_module(module), name, None), type):
            yield "python", f"class {path}", ""
    for name in _PROGRAMS:
        file = Path(sys.path[0], *name.split(".")).with_suffix(".py")
        if (file.exists() and "main(" in file.read_text()) or (file.with_suffix("") / "__main__.py").exists():
            yield "python", f"-m {name.removesuffix('.__main__')}", ""


def _child_programs(root: Path) -> Entries:
    files = {f"-m {name}": f"{name.replace('.', '/')}.py" for name in _CHILD_MODULES}
    files |= {path: path for path in _CHILD_SCRIPTS}
    for arguments, path in files.items():
        file = root / path
        if file.exists() and 'if __name__ == "__main__":' in file.read_text():
            yield "python programs of a running node", arguments, ""


def _pickled_classes() -> Entries:
    """List the classes of the settings. A node pickles them for each new worker, which may run another release."""
    found: set[type] = set()
    pending = [_module("wampha.config.schema").Settings]
    pending += [getattr(_module(module), name, None) for module, name in _STRING_CLASSES]
    while pending:
        annotation = pending.pop()
        pending += get_args(annotation)
        is_ours = isinstance(annotation, type) and annotation.__module__.startswith("wampha.")
        if is_ours and annotation not in found:
            found.add(annotation)
            pending += [field.annotation for field in getattr(annotation, "model_fields", {}).values()]
    for kind in found:
        yield "python classes that a running node pickles", f"{kind.__module__}.{kind.__qualname__}", ""


def _testing() -> Entries:
    """List the names that an application's tests use: classes, methods, parameters, attributes and fixtures."""
    fixtures = _module("wampha.testing.fixtures")
    if fixtures is None:  # before 0.9.0
        return
    heading, testing = "python wampha.testing", importlib.import_module("wampha.testing")
    for name, kind in inspect.getmembers(testing, inspect.isclass):
        if kind.__module__.startswith(testing.__name__) and not name.startswith("_"):
            yield heading, f"class {name}", ""
            for member, value in _class_members(kind):
                yield heading, f"{name}.{member}", value
    source = inspect.getsource(fixtures)
    for name in re.findall(r"@pytest\.fixture.*\ndef ([a-z]\w*)", source):
        yield heading, f"fixture {name}", ""
    for name in re.findall(r'addini\(\s*"(\w+)"', source):
        yield heading, f"pytest.ini {name}", ""
    for name in re.findall(r'setenv\(\s*"(\w+)"', source):
        yield heading, f"${name}", ""


def _class_members(kind: type) -> Iterator[tuple[str, str]]:
    for name in re.findall(r"self\.([a-z]\w*): ", inspect.getsource(kind)):
        yield name, ""
    for name, method in inspect.getmembers(kind, inspect.isfunction):
        if re.match("_[a-z]", name):
            continue
        _, *parameters = inspect.signature(method).parameters.values()
        named = [each for each in parameters if each.kind is not each.VAR_POSITIONAL]
        needs = " ".join(each.name for each in named if each.default is each.empty)
        yield name, f"method({needs})" if needs else "method"
        for each in parameters:
            default = "" if each.default is each.empty else f"any = {json.dumps(each.default)}"
            yield f"{name}({each.name if each in named else '*'})", default


def _digests() -> Entries:
    """List the digest of each kind of principal. Stored cookies and resume tokens depend on them."""
    methods = _module("wampha.auth.listener_methods")
    if methods is None or not hasattr(methods.ListenerAuth, "matching_digest"):  # before 0.3.0
        return
    build = (_module("wampha.config.logins") or methods).listener_auth
    auths = json.loads(Path(__file__).with_name("principals.json").read_text())
    for source, settings in auths.items():
        auth = build(_module("wampha.config.authentication").Auth.model_validate(settings), bytes(32))
        for method, section in settings.items():
            for name in section.get("principals") or section.get("users") or ["anyone"]:
                digests: list[bytes] = []
                auth.matching_digest(_module("wampha.auth.steps").Proved(method, name, b""), "realm1", digests.append)
                yield f"digests of {source} principals", f"{method} {name}", f'"{b"".join(digests).hex()}"'
        for method, digest in auth.authenticators.items():
            yield "digests of authenticators", method, f'"{digest.hex()}"'


def main(root: Path) -> None:
    sys.path[0] = str(root)
    txaio.use_twisted()
    found: dict[str, dict[str, str]] = defaultdict(dict)
    python_names = (_modules(), _child_programs(root), _pickled_classes(), _testing())
    for entries in (_settings(root), _commands(), _labels(), _uris(root), *python_names, _digests()):
        for heading, name, value in entries:
            found[heading][name] = value
    print(json.dumps(found))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
