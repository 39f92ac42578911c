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
_CBOR_DEPTH_LIMIT: Final = 600
_NO_VERDICT: Final = "a payload check must answer true, false, {args: [...], kwargs: {...}} or {error, text}"
_INVALID: Final = (ValueError, RecursionError, cbor2.CBORError, Untranscodable)

Log = Callable[[str, str], None]  # gets the level and the text


class PluginFailed(WamphaError):
    """A plug-in cannot be loaded, or has given no valid answer. The message is for the operator, never for a client."""

    def __init__(self, reason: str) -> None:
        super().__init__(printable(reason))


def printable(text: str) -> str:
    """Shorten a plug-in's text, and escape the characters that could forge a log line or control a terminal."""
    text = text[:PLUGIN_TEXT_MAX]
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else ascii(each).strip("'") for each in text)


def config_value(value: Any) -> bytes:
    text = value if isinstance(value, str) else json.dumps(value, default=str)
    return text.encode(errors="replace")


def arguments_of(payload: Payload) -> dict[str, Any]:
    """Return `args` and `kwargs` in JSON's types, and `size`. Raise Untranscodable if JSON cannot show them exactly."""
    data = payload.as_list()
    try:
        if payload.family is JSON:
            decoded = json.loads(data, object_pairs_hook=_unique)
        elif payload.family is MSGPACK:
            decoded = msgpack.unpackb(data, object_pairs_hook=_unique, strict_map_key=False, ext_hook=_extension)
        else:
            decoded = load_item(data, _CBOR_DEPTH_LIMIT, _CBOR_RULES)
        elements = _plain(decoded, is_json=payload.family is JSON)
    except _INVALID as error:
        raise Untranscodable(printable(reason_of(error))) from None
    args = elements[0] if elements else None
    kwargs = elements[1] if len(elements) > 1 else None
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
    if kind is bytes:
        return text_from_binary(value)
    if value is None or value is cbor2.undefined:
        return None
    if kind is str:
        if not value.isascii():
            value.encode()  # refuses a lone surrogate
        if not is_json and value.startswith("\0"):
            raise ValueError("a string starts with NUL, which marks binary in JSON")
    elif kind is int or kind is float:
        is_portable = -(2**63) <= value < 2**64 if kind is int else math.isfinite(value)
        if not is_portable:
            raise ValueError("a number is NaN, infinite, or an integer of more than 64 bits")
    elif kind is not bool:
        raise ValueError(f"it has a value or key that JSON lacks ({kind.__name__})")
    return value


def result_of(output: bytes, limits: Limits, *, checks_payload: bool) -> ProcedureResult:
    """Convert a plug-in's answer, or raise PluginFailed. The value of a payload check is a boolean or a `Payload`."""
    if not output:
        raise PluginFailed("it has set no output")
    try:
        decoded = json.loads(output.decode(), object_pairs_hook=_unique)
        answer = binary_from_text(_plain(decoded, is_json=True))
    except _INVALID as error:
        raise PluginFailed(f"its answer is not valid JSON: {error}") from None
    if type(answer) is dict and answer.get("error") is not None:
        return _error_result(answer["error"], answer.get("text"))
    if not checks_payload or type(answer) is bool:
        return ProcedureResult(answer)
    return ProcedureResult(_replacement(answer, output, limits))


def _error_result(uri: Any, text: Any) -> ProcedureResult:
    if type(uri) is not str or len(uri) > _ERROR_URI_MAX or not _URI.fullmatch(uri):
        raise PluginFailed("the `error` in its answer is not a URI, such as com.example.too_long")
    if text is None:
        return ProcedureResult(error=uri)
    return ProcedureResult(error=uri, text=printable(str(text)))


def _replacement(answer: Any, output: bytes, limits: Limits) -> Payload:
    """Return the payload with which a payload check replaces the sender's. Raise PluginFailed if it is invalid."""
    is_payload = type(answer) is dict and ("args" in answer or "kwargs" in answer)
    if not is_payload:
        raise PluginFailed(_NO_VERDICT)
    args = answer.get("args", [])
    kwargs = answer.get("kwargs", {})
    if type(args) is not list or type(kwargs) is not dict:
        raise PluginFailed(_NO_VERDICT)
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
