"""Convert payloads to the JSON that a plug-in reads, and its answers to results.

After `true`, the receivers get the sender's own bytes. So a payload is refused if they could read it differently from
the plug-in: for example, one decoder keeps the first of two equal keys, and another the last.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Sequence
from typing import Any, Final, NoReturn

import cbor2
import msgpack  # type: ignore[import-untyped]  # it has no stubs

from wampha.auth.steps import ProcedureResult
from wampha.errors import WamphaError
from wampha.limits import Limits
from wampha.messages.loading import CBOR_RULES, load_item, reason_of
from wampha.messages.payload import Payload
from wampha.messages.validation import exceeds, is_map, tree_exceeds
from wampha.messages.values import JSON, MSGPACK, Untranscodable, binary_from_text, dump, text_from_binary

PLUGIN_TEXT_MAX: Final = 500  # characters of a log line, or of an error's text
_URI: Final = re.compile(r"[\w-]+(\.[\w-]+)*", re.ASCII)
_ERROR_URI_MAX: Final = 255
_INVALID: Final = (ValueError, RecursionError, cbor2.CBORError, Untranscodable)

Log = Callable[[str, str], None]  # gets the level and the text


class PluginFailed(WamphaError):
    """A plug-in cannot be loaded, or has given no valid answer. The message is for the operator, never for a client."""

    def __init__(self, reason: str) -> None:
        super().__init__(printable(reason))


def printable(text: str) -> str:
    """Shorten a plug-in's text, and escape the characters that could forge a log line or control a terminal."""
    text = text[:PLUGIN_TEXT_MAX]
    return text if text.isprintable() else "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def config_value(value: Any) -> bytes:
    return (value if isinstance(value, str) else json.dumps(value, default=str)).encode(errors="replace")


def arguments_of(payload: Payload) -> dict[str, Any]:
    """Return `args` and `kwargs` in JSON's types, and `size`. Raise Untranscodable if JSON cannot show them exactly."""
    data = payload.as_list()
    try:
        if payload.family is JSON:
            elements = json.loads(data, object_pairs_hook=_unique)
        elif payload.family is MSGPACK:
            elements = msgpack.unpackb(data, object_pairs_hook=_unique, strict_map_key=False, ext_hook=_extension)
        else:
            elements = load_item(data, 600, _CBOR_RULES)
        args, kwargs = (*_plain(elements, is_json=payload.family is JSON), None, None)[:2]
    except _INVALID as error:
        raise Untranscodable(printable(reason_of(error))) from None
    return {"size": len(payload.data), "args": args or [], "kwargs": kwargs or {}}


def _unique(pairs: Sequence[tuple[Any, Any]]) -> dict[str, Any]:
    found = {key: value for key, value in pairs if type(key) is str}
    if len(found) < len(pairs):
        raise ValueError("an object has a key twice, or one that is not a string")
    return found


def _extension(code: int, data: bytes) -> None:
    if (code, data) != (0, b"\0"):  # JavaScript's undefined, as wampy.js writes it
        raise ValueError("it has a MessagePack extension")


def _refuse_tag(*_: Any) -> NoReturn:
    raise ValueError("it has a CBOR tag")


# The decoder would hide these tags: big integers, sets and "self-described CBOR". `_plain` notices all others.
_CBOR_RULES: Final = {
    **CBOR_RULES,
    "allow_duplicate_keys": False,
    "semantic_decoders": {**CBOR_RULES["semantic_decoders"], **dict.fromkeys((2, 3, 258, 55799), _refuse_tag)},
}


def _plain(value: Any, *, is_json: bool) -> Any:
    """Return the value in JSON's types, or raise ValueError."""
    kind = type(value)
    if kind is list:
        return [_plain(each, is_json=is_json) for each in value]
    if is_map(value):
        return {_plain(key, is_json=is_json): _plain(each, is_json=is_json) for key, each in value.items()}
    if kind is str and not value.isascii():
        value.encode()  # refuses a lone surrogate
    if kind is str and not is_json and value[:1] == "\0":
        raise ValueError("a string starts with NUL, which marks binary in JSON")
    if (kind is int and not -(2**63) <= value < 2**64) or (kind is float and not math.isfinite(value)):
        raise ValueError("a number is NaN, infinite, or an integer of more than 64 bits")
    if kind in (str, int, float, bool):
        return value
    if value is not None and value is not cbor2.undefined and kind is not bytes:
        raise ValueError(f"it has a value or key that JSON lacks ({kind.__name__})")
    return text_from_binary(value) if kind is bytes else None


def result_of(output: bytes, limits: Limits, *, checks_payload: bool) -> ProcedureResult:
    """Convert a plug-in's answer, or raise PluginFailed. The value of a payload check is a boolean or a `Payload`."""
    try:
        answer = binary_from_text(_plain(json.loads(output.decode(), object_pairs_hook=_unique), is_json=True))
    except _INVALID as error:
        raise PluginFailed(f"its answer is not valid JSON: {error}" if output else "it has set no output") from None
    if type(answer) is dict and answer.get("error") is not None:
        uri = answer["error"]
        text = answer.get("text")
        if type(uri) is not str or len(uri) > _ERROR_URI_MAX or not _URI.fullmatch(uri):
            raise PluginFailed("the `error` in its answer is not a URI, such as com.example.too_long")
        return ProcedureResult(error=uri, text=None if text is None else printable(str(text)))
    if not checks_payload or type(answer) is bool:
        return ProcedureResult(answer)
    return ProcedureResult(_replacement(answer, output, limits))


def _replacement(answer: Any, output: bytes, limits: Limits) -> Payload:
    is_payload = type(answer) is dict and ("args" in answer or "kwargs" in answer)
    args, kwargs = (answer.get("args", []), answer.get("kwargs", {})) if is_payload else (None, None)
    if type(args) is not list or type(kwargs) is not dict:
        raise PluginFailed("a payload check must answer true, false, {args: [...], kwargs: {...}} or {error, text}")
    if (
        len(output) > limits.message_bytes_max
        or exceeds(JSON, output, limits.message_elements_max)
        or tree_exceeds([args, kwargs], limits.nesting_depth_max + 1)
    ):
        raise PluginFailed(
            "its payload exceeds `limits.message_bytes_max`, `message_elements_max` or `nesting_depth_max`"
        )
    elements = [args, kwargs] if kwargs else [args]
    return Payload(JSON, len(elements), dump(JSON, elements)[1:-1])
