"""Generate the JSON Schema of a configuration file, for editors and the Helm chart."""

from __future__ import annotations

from typing import Any, Final

from wampha.config.schema import Settings


def json_schema() -> dict[str, Any]:
    """Return the JSON Schema of a configuration file, in which any scalar may also be {env: NAME} or {file: path}."""
    schema = Settings.model_json_schema()
    definitions = {name: _with_references(definition) for name, definition in schema.pop("$defs").items()}
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        **_with_references(schema),
        "title": "wampha configuration",
        "$defs": {**definitions, "Reference": _REFERENCE},
    }


_REFERENCE: Final[dict[str, Any]] = {
    "description": "a value read from an environment variable, or from a file relative to this one",
    "oneOf": [
        {"type": "object", "properties": {key: {"type": "string"}}, "required": [key], "additionalProperties": False}
        for key in ("env", "file")
    ],
}
_ANNOTATIONS: Final = ("title", "description", "default")


def _with_references(schema: dict[str, Any]) -> dict[str, Any]:
    """Return a copy of the schema that also accepts `{env: ...}` or `{file: ...}` in place of each scalar."""
    if schema.get("type") in ("string", "integer", "number", "boolean") or "const" in schema:
        annotation: dict[str, Any] = {key: schema[key] for key in _ANNOTATIONS if key in schema}
        rule = {key: value for key, value in schema.items() if key not in _ANNOTATIONS}
        return {**annotation, "anyOf": [rule, {"$ref": "#/$defs/Reference"}]}
    replaced = dict(schema)
    if "properties" in schema:
        replaced["properties"] = {name: _with_references(value) for name, value in schema["properties"].items()}
    if isinstance(schema.get("additionalProperties"), dict):
        replaced["additionalProperties"] = _with_references(schema["additionalProperties"])
    if "items" in schema:
        replaced["items"] = _with_references(schema["items"])
    if "anyOf" in schema:
        replaced["anyOf"] = [_with_references(value) for value in schema["anyOf"]]
    return replaced
