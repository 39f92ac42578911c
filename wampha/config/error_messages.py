"""Turn pydantic's validation errors into messages for the file's author."""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, get_args, get_origin

from pydantic import BaseModel, ValidationError
from pydantic_core import ErrorDetails

from wampha.config.lookalikes import misspelling, suggest_reference
from wampha.config.schema import Settings, is_secret
from wampha.config.yaml_document import Document, PathInFile, ReferencedValue, format_path
from wampha.config.yaml_mistakes import INVISIBLE, character_name, explain_typo
from wampha.names.urls import shown_url

_SIMILAR: Final = 0.6  # difflib cutoff: `endpont` is similar to `endpoint`, but `port` is not

_KEYS_LISTED: Final = 9  # maximum number of keys to list in a message, below the top level
_SECTIONS_LISTED: Final = 3  # maximum number of sections to suggest for a misplaced key
_KEYS_EXPLAINED: Final = 50  # number of unknown keys that get a suggestion; each search takes milliseconds
_BY_TYPE: Final = "paths"  # the list whose entries have a different model for each `type`

_BARE_KEY: Final = (
    "has a key without a value here; put a space after its colon, or quotes around a secret that contains a comma"
)

_Formatter = Callable[[ErrorDetails, Mapping[str, Any], PathInFile], str]


def in_file(location: PathInFile) -> PathInFile:
    """Convert a pydantic error location to a path in the file: drop the `type` that pydantic adds after `paths[N]`."""
    return tuple(
        step for at, step in enumerate(location) if not (isinstance(step, str) and location[:at][-2:-1] == (_BY_TYPE,))
    )


def validate(document: Document) -> Settings | None:
    """Validate the data against the schema. On failure, add the errors to the document and return None."""
    try:
        return Settings.model_validate(document.data, strict=True)
    except ValidationError as error:
        _report(document, error.errors())
        return None


def _report(document: Document, errors: Iterable[ErrorDetails]) -> None:
    """Add pydantic's errors to the document as messages, except errors that only result from another one.

    If any error comes from a YAML typo such as `key=value`, add only the typos and raise ConfigError at once.
    """
    found = [(error["type"], tuple(error["loc"]), error) for error in errors]
    bare_keys = [in_file(path) for kind, path, error in found if _may_be_secret(kind, path, error["input"])]
    for path in bare_keys:
        document.report_unnamed_key(path, _BARE_KEY)
    if bare_keys:  # any other message about such a key would show it
        document.raise_problems()
    typos = [(kind, path, typo) for kind, path, error in found if (typo := _typo(kind, path, error["input"]))]
    for kind, path, message in typos:
        document.report(in_file(path), message, at_key=kind == "extra_forbidden")
    if typos:  # these typos may have caused all other errors
        document.raise_problems()
    explained = set([path for kind, path, _ in found if kind == "extra_forbidden"][:_KEYS_EXPLAINED])
    meant = {_intended_key(path) for path in explained}
    for kind, path, error in found:
        if kind == "missing" and path in meant:
            continue  # the key is misspelled, which is already reported
        if kind == "too_short" and error["input"]:
            continue  # pydantic counts only valid entries, and the invalid ones are reported
        place = in_file(path)
        if kind == "value_error" and any(unread[:-1] == place for unread in document.unread):
            continue  # one of its values is unreadable, which is already reported
        unknown = kind == "extra_forbidden"
        message = "unknown key" if unknown and path not in explained else _message(error, path)
        document.report(place, message, at_key=unknown)


def _may_be_secret(kind: str, path: PathInFile, given: Any) -> bool:
    """Return True if an unknown key may be part of a secret, as in `{ticket:abc}` or `{ticket: ab,c}`."""
    is_bare_key = kind == "extra_forbidden" and given is None
    return is_bare_key and any(is_secret((key,)) for key in known_keys(path[:-1]))


def _typo(kind: str, path: PathInFile, given: Any) -> str | None:
    """Explain an invisible character in a key, or a typo like `key=value` in place of a section. Else return None."""
    if kind == "extra_forbidden" and (invisible := re.search(f"[{INVISIBLE}]", str(path[-1]))):
        return f"this key contains a {character_name(invisible[0])}; remove it, or replace it with a plain space"
    return explain_typo(given) if kind in _SECTIONS and isinstance(given, str) else None


def _intended_key(path: PathInFile) -> PathInFile | None:
    """Return the path of the known key that an unknown key probably misspells, or None if none is similar."""
    near = _nearest(str(path[-1]), known_keys(path[:-1]))
    return (*path[:-1], near) if near else None


def _message(error: ErrorDetails, path: PathInFile) -> str:
    formatter = _FORMATTERS.get(error["type"])
    if formatter is None:
        return error["msg"][:1].lower() + error["msg"][1:]
    return formatter(error, error.get("ctx", {}), path)


def _unknown_key(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if accepting := _accepting_sections(path):
        return f"unknown key here; it belongs to {' or '.join(accepting)}"
    known = known_keys(path[:-1])
    listed = len(path) == 1 or len(known) <= _KEYS_LISTED
    hint = f"; known here: {', '.join(known)}" if listed else "; `wampha schema` lists the known keys"
    suggestion = did_you_mean(str(path[-1]), known, otherwise=hint)
    if accepting := _outer_sections(path):  # a key such as `file` may mean something else there
        return f"unknown key here, but valid in {' or '.join(accepting)}{suggestion}"
    if advice := _undotted(path):
        return f"unknown key; {advice}"
    return f"unknown key{suggestion}"


def _choice(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    message = f"should be {context['expected']}, not {_describe(error['input'])}"
    choices = [choice.strip("'") for choice in context["expected"].replace(" or ", ", ").split(", ")]
    return message + did_you_mean(str(error["input"]), choices)


def _not_a_string(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if path[-1:] == ("endpoint",) and type(error["input"]) is int:
        return f'should be a Twisted endpoint string. Did you mean "tcp:{error["input"]}"?'
    if isinstance(error["input"], (bool, int, float)):
        # A number is not shown: it may be a secret.
        read = _describe(error["input"]) if isinstance(error["input"], bool) else "a number"
        return f"should be a string, but YAML reads {read} here; write it in quotes"
    return _wrong_type("a string")(error, context, path)


def _wrong_type(wanted: str) -> _Formatter:
    return lambda error, context, path: f"should be {wanted}, not {_describe(error['input'])}"


def _section(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if error["input"] is None and path and isinstance(path[-1], int):
        return 'is an empty entry; fill it in, or remove its "-"'
    if path[-2:-1] in (("principals",), ("users",)):  # the value may be a secret, so don't show it
        return "should be a section (keys with values) with a role and credentials"
    message = _wrong_type("a section (keys with values)")(error, context, path)
    example = _EXAMPLES.get(path[-1]) if path else None
    return f"{message}; as in: {path[-1]}: {example}" if example else message


def _out_of_range(words: str, key: str) -> _Formatter:
    return lambda error, context, path: f"should be {words} {_number(context[key])}, not {_describe(error['input'])}"


def _too_short_list(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    return f"should have at least {context['min_length']} entry"


def _too_short_text(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    # Don't show the string: it may be a secret.
    return f"should have at least {context['min_length']} characters"


def _validator_message(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    text = error["input"] if isinstance(error["input"], str) else ""
    if advice := misspelling(path, text):
        return f"{context['error']}; {advice}"
    meant = suggest_reference(text)
    return f"{context['error']}; a variable is written {meant}" if meant else str(context["error"])


def _unknown_type(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    types = [each.strip("' ") for each in context["expected_tags"].split(",")]
    return f'has the type "{context["tag"]}"' + did_you_mean(context["tag"], types, f"; there are: {', '.join(types)}")


_EXAMPLES: Final[Mapping[str | int, str]] = {
    "allow": "{call: true, subscribe: true}",
    "anonymous": "{role: guest}",
    "auth": "{anonymous: {role: guest}}",
}
_SECTIONS: Final = ("model_type", "model_attributes_type", "dict_type")
_FORMATTERS: Final[Mapping[str, _Formatter]] = {
    "extra_forbidden": _unknown_key,
    "missing": lambda error, context, path: "is missing",
    "literal_error": _choice,
    "string_type": _not_a_string,
    "int_type": _wrong_type("a whole number"),
    "int_from_float": _wrong_type("a whole number"),
    "float_type": _wrong_type("a number"),
    "finite_number": _wrong_type("a finite number"),
    "bool_type": _wrong_type("true or false"),
    "tuple_type": _wrong_type("a list (each entry begins with '- ')"),
    "model_type": _section,
    "model_attributes_type": _section,
    "dict_type": _section,
    "greater_than": _out_of_range("more than", "gt"),
    "greater_than_equal": _out_of_range("at least", "ge"),
    "less_than_equal": _out_of_range("at most", "le"),
    "too_short": _too_short_list,
    "string_too_short": _too_short_text,
    "value_error": _validator_message,
    "union_tag_invalid": _unknown_type,
    "union_tag_not_found": lambda error, context, path: "has no type; add one, as in: type: static",
}


def _number(bound: float) -> str:
    return f"{bound:g}" if isinstance(bound, float) else str(bound)


def _describe(value: Any) -> str:
    """Describe an invalid value briefly. Never quote one from `{env: ...}` or `{file: ...}`, which may be a secret."""
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, ReferencedValue):
        return "the referenced value"
    if isinstance(value, (Mapping, tuple)):
        return "a section" if isinstance(value, Mapping) else "a list"
    if not isinstance(value, str):
        return str(value)
    text = shown_url(value) if "://" in value else str(value)
    if len(text) > 40:
        text = text[:37] + "..."
    return f'"{text}"'


def _accepting_sections(path: PathInFile) -> list[str]:
    """Return the nested sections in which the unknown key at `path` would be valid: it may lack indentation.

    Return [] if there are more than two, because the hint would not help.
    """
    here = _model_at(path[:-1])
    sections = [("", here)] if here else []
    accepting: list[str] = []
    while sections:
        for place, model in sections:
            if path[-1] in _keys(model) and not place.startswith(tuple(accepting)):  # prefer the outermost
                accepting.append(place)
        sections = [
            (f"{place}.{name}{'[]' if get_origin(field.annotation) is tuple else ''}".removeprefix("."), inner)
            for place, model in sections
            for name, field in model.model_fields.items()
            if name != "realm_templates"  # they have the same keys as realms
            for inner in _models_in(field.annotation)
        ]
    return accepting if len(accepting) <= _SECTIONS_LISTED else []


def _outer_sections(path: PathInFile) -> list[str]:
    """Return the full names of the nearest sections outside its own in which the unknown key at `path` is valid."""
    for length in reversed(range(len(path) - 1)):
        outer = path[:length]
        if isinstance(path[length], int):
            continue  # a list has no keys
        if accepting := _accepting_sections((*outer, path[-1])):
            return [_section_name(outer, place) for place in accepting]
    return []


def _section_name(outer: PathInFile, place: str) -> str:
    return f"{format_path(in_file(outer))}.{place}".strip(".") or "the top level"


def _undotted(path: PathInFile) -> str | None:
    """Say how to write a key that has the manual's dotted form, such as `limits.connections_max`. Else return None."""
    *sections, key = re.sub(r"\[\d*\]", "", str(path[-1])).split(".")
    if not sections:
        return None
    plain = (*path[:-1], key)
    if key in known_keys((*path[:-1], *sections)) or key in known_keys(tuple(sections)):
        accepting = [str(path[-1]).rpartition(".")[0]]
    elif key in known_keys(path[:-1]):
        accepting = [_section_name(path[:-1], "")]
    else:
        accepting = _accepting_sections(plain) or _outer_sections(plain)
    if not accepting:
        return None
    return f'a dot in the manual stands for indentation, so write "{key}:" below {" or ".join(accepting)}'


def known_keys(path: PathInFile) -> list[str]:
    """Return the keys that the section at `path` may have (none if there is no such section)."""
    model = _model_at(path)
    return _keys(model) if model else []


def _keys(model: type[BaseModel]) -> list[str]:
    return [field.alias or name for name, field in model.model_fields.items()]


def _model_at(path: PathInFile) -> type[BaseModel] | None:
    """Return the pydantic model of the section at `path`, or None if the path leads to no single model."""
    models: list[Any] = [Settings]
    user_key = False  # True if the next step is a user-defined name, such as an authid
    for step in path:
        if user_key:
            user_key = False
        elif isinstance(step, str) and len(models) > 1:
            models = [model for model in models if step in get_args(model.model_fields["type"].annotation)]
        elif isinstance(step, str):
            annotation = _annotation(models[0], step)
            user_key = get_origin(annotation) is dict
            models = list(_models_in(annotation))
        if not models:
            return None
    return None if user_key or len(models) > 1 else models[0]


def _annotation(model: type[BaseModel], key: str) -> Any:
    return next((field.annotation for name, field in model.model_fields.items() if key in (name, field.alias)), None)


def _models_in(annotation: Any) -> Iterator[type[BaseModel]]:
    """Yield all models in an annotation such as `tuple[Voter, ...]`."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
    for part in get_args(annotation):
        yield from _models_in(part)


def _nearest(written: str, known: Iterable[str]) -> str | None:
    by_letters = {each.lower(): each for each in known}
    near = difflib.get_close_matches(written.lower(), by_letters, n=1, cutoff=_SIMILAR)
    return by_letters[near[0]] if near else None


def did_you_mean(written: str, known: Iterable[str], otherwise: str = "") -> str:
    """Return a "Did you mean" suffix with the most similar known word, or `otherwise` if none is similar."""
    near = _nearest(written, known)
    return f'. Did you mean "{near}"?' if near else otherwise
