"""What pydantic found, as sentences for whoever wrote the file."""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, get_args, get_origin

from pydantic import BaseModel
from pydantic_core import ErrorDetails

from wampha.config.lookalikes import reference
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document, Given, PathInFile
from wampha.config.yaml_mistakes import UNSEEN, named, slip
from wampha.names.urls import shown_url

_SIMILAR: Final = 0.6  # difflib's measure: `endpont` is near `endpoint`, `port` is not

_FEW: Final = 9  # keys that are worth listing in a sentence
_FEW_PLACES: Final = 2  # places that are worth naming
_BY_TYPE: Final = "paths"  # the list whose sections have other keys for each type


def in_file(location: PathInFile) -> PathInFile:
    """Where an error is in the file: pydantic also names the type by which it has chosen a section of `paths`."""
    return tuple(
        step for at, step in enumerate(location) if not (isinstance(step, str) and location[:at][-2:-1] == (_BY_TYPE,))
    )


def report(document: Document, errors: Iterable[ErrorDetails]) -> None:
    """Note each error of a validation as a problem of the document, at its place in the file."""
    found = [(error["type"], tuple(error["loc"]), error) for error in errors]
    slips = [(kind, path, said) for kind, path, error in found if (said := _slip(kind, path, error["input"]))]
    for kind, path, sentence in slips:
        document.report(in_file(path), sentence, at_key=kind == "extra_forbidden")
    if slips:  # all else may follow from them
        document.raise_problems()
    meant = {_meant(path) for kind, path, _ in found if kind == "extra_forbidden"}
    for kind, path, error in found:
        if kind == "missing" and path in meant:
            continue  # it is there, misspelt, and that is reported
        if kind == "too_short" and error["input"]:
            continue  # pydantic counts the valid entries only; the others have been reported
        place = in_file(path)
        if kind == "value_error" and any(unread[:-1] == place for unread in document.unread):
            continue  # a part of it could not be read, and that is reported
        document.report(place, _sentence(error, path), at_key=kind == "extra_forbidden")


def _slip(kind: str, path: PathInFile, given: Any) -> str | None:
    """What was typed wrongly where YAML saw a key of another name, or a text in the place of keys."""
    if kind == "extra_forbidden" and (unseen := re.search(f"[{UNSEEN}]", str(path[-1]))):
        return f"this name has a {named(unseen[0])} in it; replace it by plain spaces, or by nothing"
    return slip(given) if kind in _SECTIONS and isinstance(given, str) else None


def _meant(path: PathInFile) -> PathInFile | None:
    """Return the path of the key that an unknown one probably stands for."""
    near = _nearest(str(path[-1]), known_keys(path[:-1]))
    return (*path[:-1], near) if near else None


def _sentence(error: ErrorDetails, path: PathInFile) -> str:
    say = _SENTENCES.get(error["type"])
    if say is None:
        return error["msg"][:1].lower() + error["msg"][1:]
    return say(error, error.get("ctx", {}), path)


def _unknown_key(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if homes := _homes(path):
        return f"unknown key here; it belongs to {' or '.join(homes)}"
    known = known_keys(path[:-1])
    few = f"; known here: {', '.join(known)}" if len(known) <= _FEW else "; `wampha schema` has the known ones"
    return "unknown key" + did_you_mean(str(path[-1]), known, otherwise=few)


def _choice(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    sentence = f"should be {context['expected']}, not {_shown(error['input'])}"
    choices = [choice.strip("'") for choice in context["expected"].replace(" or ", ", ").split(", ")]
    return sentence + did_you_mean(str(error["input"]), choices)


def _text(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if path[-1:] == ("endpoint",) and type(error["input"]) is int:
        return f'should be a Twisted endpoint string. Did you mean "tcp:{error["input"]}"?'
    if isinstance(error["input"], (bool, int, float)):
        # A number is not shown: it may be a secret.
        read = _shown(error["input"]) if isinstance(error["input"], bool) else "a number"
        return f"should be text, but YAML reads {read} here; write it in quotes"
    return _kind("text")(error, context, path)


def _kind(wanted: str) -> Callable[[ErrorDetails, Mapping[str, Any], PathInFile], str]:
    return lambda error, context, path: f"should be {wanted}, not {_shown(error['input'])}"


def _section(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    if error["input"] is None and path and isinstance(path[-1], int):
        return 'is an empty entry; write what belongs to it, or remove its "-"'
    if path[-2:-1] in (("principals",), ("users",)):  # what stands there may be a secret: it is not shown
        return "should be a section (keys with values): the role, and what proves who it is"
    sentence = _kind("a section (keys with values)")(error, context, path)
    example = _EXAMPLES.get(path[-1]) if path else None
    return f"{sentence}; as in: {path[-1]}: {example}" if example else sentence


def _bound(words: str, key: str) -> Callable[[ErrorDetails, Mapping[str, Any], PathInFile], str]:
    return lambda error, context, path: f"should be {words} {_number(context[key])}, not {_shown(error['input'])}"


def _too_short_list(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    return f"should have at least {context['min_length']} entry"


def _too_short_text(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    # The text itself may be a secret: it is not shown.
    return f"should have at least {context['min_length']} characters"


def _said_by_us(error: ErrorDetails, context: Mapping[str, Any], path: PathInFile) -> str:
    meant = reference(error["input"]) if isinstance(error["input"], str) else None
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
_SENTENCES: Final[Mapping[str, Callable[[ErrorDetails, Mapping[str, Any], PathInFile], str]]] = {
    "extra_forbidden": _unknown_key,
    "missing": lambda error, context, path: "is missing",
    "literal_error": _choice,
    "string_type": _text,
    "int_type": _kind("a whole number"),
    "int_from_float": _kind("a whole number"),
    "float_type": _kind("a number"),
    "finite_number": _kind("a finite number"),
    "bool_type": _kind("true or false"),
    "tuple_type": _kind("a list (each entry begins with '- ')"),
    "model_type": _section,
    "model_attributes_type": _section,
    "dict_type": _section,
    "greater_than": _bound("more than", "gt"),
    "greater_than_equal": _bound("at least", "ge"),
    "less_than_equal": _bound("at most", "le"),
    "too_short": _too_short_list,
    "string_too_short": _too_short_text,
    "value_error": _said_by_us,
    "union_tag_invalid": _unknown_type,
    "union_tag_not_found": lambda error, context, path: "has no type; say which, as in: type: static",
}


def _number(bound: float) -> str:
    return f"{bound:g}" if isinstance(bound, float) else str(bound)


def _shown(value: Any) -> str:
    """Return a short name of a value of the wrong kind."""
    if value is None:
        return "nothing"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Given):
        return "what the reference names"
    if isinstance(value, (Mapping, tuple)):
        return "a section" if isinstance(value, Mapping) else "a list"
    text = shown_url(value) if isinstance(value, str) and "://" in value else str(value)
    return f'"{text if len(text) <= 40 else text[:37] + "..."}"' if isinstance(value, str) else text


def _homes(path: PathInFile) -> list[str]:
    """Where the key at `path` belongs, if that is below the section that has it: it begins in the wrong column."""
    here = _model_at(path[:-1])
    sections = [("", here)] if here else []
    homes: list[str] = []
    while sections:
        for place, model in sections:
            if path[-1] in _keys(model) and not place.startswith(tuple(homes)):  # of a section and its parts: that
                homes.append(place)
        sections = [
            (f"{place}.{name}{'[]' if get_origin(field.annotation) is tuple else ''}".removeprefix("."), inner)
            for place, model in sections
            for name, field in model.model_fields.items()
            if name != "realm_templates"  # which have what realms have
            for inner in _models_in(field.annotation)
        ]
    return homes if len(homes) <= _FEW_PLACES else []


def known_keys(path: PathInFile) -> list[str]:
    """Return the keys that the section at `path` may have (none if there is no such section)."""
    model = _model_at(path)
    return _keys(model) if model else []


def _keys(model: type[BaseModel]) -> list[str]:
    return [field.alias or name for name, field in model.model_fields.items()]


def _model_at(path: PathInFile) -> type[BaseModel] | None:
    """The section at `path`; None if there is none, or only its type tells which."""
    models: list[Any] = [Settings]
    named = False  # whether the next step is a name that the file's owner chose, such as an authid
    for step in path:
        if named:
            named = False
        elif isinstance(step, str) and len(models) > 1:
            models = [model for model in models if step in get_args(model.model_fields["type"].annotation)]
        elif isinstance(step, str):
            annotation = _annotation(models[0], step)
            named = get_origin(annotation) is dict
            models = list(_models_in(annotation))
        if not models:
            return None
    return None if named or len(models) > 1 else models[0]


def _annotation(model: type[BaseModel], key: str) -> Any:
    return next((field.annotation for name, field in model.model_fields.items() if key in (name, field.alias)), None)


def _models_in(annotation: Any) -> Iterator[type[BaseModel]]:
    """Yield the section that an annotation such as `tuple[Voter, ...]` is about; several, if its type tells which."""
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
    for part in get_args(annotation):
        yield from _models_in(part)


def _nearest(written: str, known: Iterable[str]) -> str | None:
    by_letters = {each.lower(): each for each in known}
    near = difflib.get_close_matches(written.lower(), by_letters, n=1, cutoff=_SIMILAR)
    return by_letters[near[0]] if near else None


def did_you_mean(written: str, known: Iterable[str], otherwise: str = "") -> str:
    """Return a question after the nearest known word, to end a sentence with, or `otherwise`."""
    near = _nearest(written, known)
    return f'. Did you mean "{near}"?' if near else otherwise
