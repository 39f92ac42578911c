"""A grammar of valid and broken WAMP messages, independent of the serializer.

A message is a tree. Mutations target the risky parts: another message type, an existing request id, a specified option
with a valid or invalid value, a wrong type anywhere, too many or too few elements, or a payload that no client can
represent. Numbers from `ID_FIRST` on are placeholders for existing ids: see `tokens.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

from tests.fuzz.tokens import SAME, TOKENS
from tests.fuzz.values import Octets, Pairs
from wampha.messages.payload import Family

Made = Callable[[Random], Any]

URIS: Final = (
    *("a.topic", "a.procedure", "a.x", "a..x", "a.", "a", "a.y.x", "far.topic", "far.procedure", "own.topic"),
    *("own.procedure", "own.", "b.shared", "b.", "..", "", ".", "a#b", "a b", "\u00fc.\u00e4", "A.B-C", "a.\ud800"),
    *("wamp.", "wampha.", "wamp.session.on_join", "wamp.subscription.on_create", "wamp.registration.on_register"),
    *("wampha.session.on_slow", "wamp.error.canceled", "wamp.close.normal", "wamp.close.logout", "a.retained"),
    *(".".join("a" * 70), "u" * 1030),
)
PROCEDURES: Final = (
    *(f"wamp.subscription.{name}" for name in ("list", "lookup", "match", "get", "list_subscribers")),
    *(f"wamp.subscription.{name}" for name in ("count_subscribers", "get_events", "remove_subscriber")),
    *(f"wamp.registration.{name}" for name in ("list", "lookup", "match", "get", "list_callees")),
    *(f"wamp.registration.{name}" for name in ("count_callees", "remove_callee")),
    *(f"wamp.session.{name}" for name in ("count", "list", "get", "kill", "kill_by_authid", "kill_by_authrole")),
    *(f"wamp.session.{name}" for name in ("kill_all", "modify_details", "add_testament", "flush_testaments")),
    *("wampha.cluster.nodes", "wampha.cluster.status", "wampha.retained.clear", "wampha.retained.list"),
    *("wampha.authorizer.purge", "wampha.history.resume", "wampha.history.position", "wampha.history.clear"),
    "wampha.history.delete",
    "wampha.session.renew",
    "wampha.session.drain",
    "wampha.session.claim",
    *("wampha.session.move", "wampha.session.stay", "wampha.session.flush"),
    *(f"wampha.relay.{name}" for name in ("count_backlog", "count_losses", "get_values", "list_values")),
)
_STRANGE: Final = (
    *(None, True, False, 0, -1, 1, 2**31, 2**53, 2**53 + 1, 2**63, 2**64 - 1, 2**64, -(2**63), -(2**63) - 1, 10**300),
    *(0.0, -0.0, 1.5, 2.0**53, float("nan"), float("inf"), float("-inf"), 5e-324),
    *("", "\0", "\0AQI=", "\0!", "\ud800", "\udfff", "\ufeff", "\U0001f600", "x" * 40, "x" * 300),
    *(b"", b"\0", b"\xff\xfe", b"x" * 70),
    *([], [[]], {}, {"": None}, [[[[[[]]]]]], {"a": {"b": {"c": []}}}),
    *(Pairs([("a", 1), ("a", 2)]), Pairs([(1, 2)]), Pairs([(None, [])]), Pairs([([], 0)]), Pairs([(b"k", 0)])),
)
# Format-specific values: literals, extension types and tags.
_OF_FORMAT: Final[Mapping[Family, tuple[bytes, ...]]] = {
    Family.JSON: (b"-0", b"1e999", b"01", b"+1", b'"\xff"', b'"\\u0000AA"', b"nul", b"", b"1,", b'"\\ud83d\\ude00"'),
    Family.MSGPACK: (
        *(b"\xc1", b"\xd4\x01\x00", b"\xd6\xff" + bytes(4), b"\xc7\x0c\xff" + bytes(12), b"\xca\x7f\xc0\0\0", b""),
        *(b"\xd9\x01\xff", b"\xdd\xff\xff\xff\xff", b"\xdf\x7f\xff\xff\xff", b"\xc6\xff\xff\xff\xff"),
    ),
    Family.CBOR: (
        *(
            b"\xf7",
            b"\xf8\x20",
            b"\xe0",
            b"\xc0\x60",
            b"\xc1\xf9\x7e\x00",
            b"\xc4\x82\x20\x01",
            b"\xd8\x1c\x80",
            b"\xc4\x42\0\1",
            b"",
            b"\xff",
        ),
        *(b"\xd8\x1d\x00", b"\xd9\xd9\xf7\x80", b"\xc4\x82\x1b\x7f" + b"\xff" * 7 + b"\x01", b"\x7f\x61a\xff"),
        *(b"\x5f\x41a\xff", b"\x9b" + b"\xff" * 8, b"\xf9\x7c\x00", b"\xd8\x23\x61(", b"\xd9\x01\x02\x80"),
    ),
}


def _one_of(*values: Any) -> Made:
    return lambda chance: chance.choice(values)


def _either(*makers: Made) -> Made:
    return lambda chance: chance.choice(makers)(chance)


def _list_of(make: Made, count: int = 3) -> Made:
    return lambda chance: [make(chance) for _ in range(chance.randrange(count + 1))]


_BOOL: Final = _one_of(True, True, False)
_TEXT: Final = _one_of("", "a", "joe", "user", "\u00fc", *SAME.values())
_COUNT: Final = _one_of(0, 1, 2, 10, 1000, 2**31, 2**53)
IDENT: Final = _either(_one_of(*TOKENS), _one_of(*TOKENS), _one_of(1, 2, 3, 4, 5, 7, 100, 2**53, 0))
_URI: Final = _one_of(*URIS, *URIS[:13], *URIS[:13])
_CALLED: Final = _either(_URI, _one_of(*PROCEDURES))
_IDS: Final = _list_of(IDENT)
_TEXTS: Final = _list_of(_TEXT)
_MATCH: Final = _one_of("exact", "prefix", "wildcard", "wildcard", "regex")

_PASSTHRU: Final[dict[str, Made]] = {
    **dict.fromkeys(("ppt_scheme", "ppt_serializer", "ppt_cipher", "ppt_keyid"), _one_of("wamp", "x_a", "mqtt")),
    "enc_algo": _one_of("cryptobox", "mqtt", "xbr", "x_mine"),
    "enc_serializer": _one_of("json", "cbor", "x_"),
    "enc_key": _TEXT,
}
_ANYWHERE: Final[dict[str, Made]] = {
    "forward_for": _list_of(_one_of({"session": 1, "authid": "a", "authrole": "b"}, 1)),
    "_x": _one_of(*_STRANGE),
    "x_custom": _one_of(*_STRANGE),
    "trustlevel": _COUNT,
    "caller": IDENT,
    "publisher": IDENT,
}


def _features(chance: Random) -> Any:
    names = (
        *("payload_passthru_mode", "progressive_call_results", "progressive_call_invocations", "call_canceling"),
        *("call_timeout", "caller_identification", "subscriber_blackwhite_listing", "pattern_based_subscription"),
        *("shared_registration", "call_reroute", "call_cancelling", "subscription_revocation", "nonsense"),
    )
    return {name: chance.random() < 0.9 for name in chance.sample(names, chance.randrange(5))}


def _roles(chance: Random) -> Any:
    names = chance.sample(("caller", "callee", "publisher", "subscriber", "broker", "dealer"), chance.randint(1, 4))
    return {name: {"features": _features(chance)} if chance.random() < 0.6 else {} for name in names}


METHODS: Final = ("anonymous", "ticket", "wampcra", "wamp-scram", "scram", "cryptosign", "cookie", "tls", "x")
ROLES: Final = ("restricted", "bounded", "meant", "asked")  # each has an anonymous authmethod of the same name
_EXTRA: Final[dict[str, Made]] = {
    "nonce": _one_of("abc", "", "x" * 300),
    "channel_binding": _one_of(None, "tls-unique", "tls-exporter", "x"),
    "pubkey": _one_of("00" * 32, "", "zz", "ab" * 31),
    "challenge": _TEXT,
}


def _some(options: Mapping[str, Made]) -> Made:
    names = tuple(options)

    def make(chance: Random) -> Any:
        drawn = chance.sample(names, min(len(names), chance.choice((0, 0, 1, 1, 2, 3))))
        return {name: options[name](chance) for name in drawn}

    return make


OPTIONS: Final[Mapping[int, Mapping[str, Made]]] = {
    1: {
        "roles": _roles,
        "authmethods": _list_of(_one_of(*METHODS, *ROLES), 2),
        "authid": _one_of("joe", "nobody", "", *SAME.values()),
        "authrole": _TEXT,
        "authextra": _some(_EXTRA),
        "resumable": _BOOL,
        "resume-session": IDENT,
        "resume-token": _one_of(*SAME.values(), "x"),
        "agent": _TEXT,
    },
    3: {"message": _TEXT},
    5: {**_EXTRA, "cbind_data": _TEXT},
    6: {"message": _TEXT, "resumable": _BOOL},
    8: {**_PASSTHRU, **_ANYWHERE},
    16: {
        **dict.fromkeys(("acknowledge", "exclude_me", "disclose_me", "retain"), _BOOL),
        **dict.fromkeys(("exclude", "eligible"), _IDS),
        **dict.fromkeys(("exclude_authid", "exclude_authrole", "eligible_authid", "eligible_authrole"), _TEXTS),
        **dict.fromkeys(("transaction_hash", "_key"), _TEXT),
        **_PASSTHRU,
        **_ANYWHERE,
    },
    32: {"match": _MATCH, "get_retained": _BOOL, **_ANYWHERE},
    34: _ANYWHERE,
    48: {
        "timeout": _COUNT,
        **dict.fromkeys(("receive_progress", "progress", "disclose_me"), _BOOL),
        "transaction_hash": _TEXT,
        "rkey": _one_of(*_STRANGE),
        "runmode": _one_of("all", "partition", "any"),
        **_PASSTHRU,
        **_ANYWHERE,
    },
    49: {"mode": _one_of("skip", "kill", "killnowait", "x"), **_ANYWHERE},
    64: {
        "match": _MATCH,
        "invoke": _one_of("single", "roundrobin", "random", "first", "last", "all", "x"),
        "concurrency": _COUNT,
        **dict.fromkeys(("force_reregister", "disclose_caller", "_repeatable"), _BOOL),
        **_ANYWHERE,
    },
    66: _ANYWHERE,
    70: {"progress": _BOOL, **_PASSTHRU, **_ANYWHERE},
}


def _value(chance: Random, depth: int = 0) -> Any:
    kind = chance.randrange(8 if depth < 3 else 5)
    if kind < 3:
        return chance.choice(_STRANGE)
    if kind == 3:
        return IDENT(chance)
    if kind == 4:
        return _URI(chance)
    if kind == 5:
        return {chance.choice(("a", "b", "match", "reason", "")): _value(chance, depth + 1) for _ in range(2)}
    return [_value(chance, depth + 1) for _ in range(chance.randrange(4))]


def _deep(chance: Random) -> Any:
    value: Any = []
    for _ in range(chance.choice((5, 60, 66, 200))):
        value = [value]
    return value


def _args(chance: Random) -> Any:
    kind = chance.randrange(12)
    if kind < 6:
        return [_value(chance) for _ in range(chance.randrange(4))]
    if kind < 10:  # values that the meta procedures and their options expect
        return [chance.choice((IDENT, _URI, _TEXT))(chance) for _ in range(chance.randint(1, 3))]
    return _deep(chance) if kind == 10 else chance.choice((b"sealed", "sealed"))


def _kwargs(chance: Random) -> Any:
    names = ("k", "match", "reason", "message", "scope", "publish_options", "limit", "from_time", "topic", "")
    kwargs = {name: _value(chance, 1) for name in chance.sample(names, chance.randrange(4))}
    if chance.random() < 0.1:  # for `wampha.history.resume`
        kwargs["after"] = chance.choice((2**52, 2**52 + 4096 * chance.randrange(99), *_STRANGE[:20]))
        kwargs["epoch"] = chance.choice((f"{'0' * 8}-{'0' * 16}", f"{'1' * 8}-{'0' * 16}", _value(chance, 1)))
    return kwargs


def _options(code: int) -> Made:
    return _some(OPTIONS[code])


_PAYLOAD: Final[tuple[Made, ...]] = (_args, _kwargs)
FORMS: Final[Mapping[int, tuple[Made, ...]]] = {
    1: (_one_of("realm1", "realm1", "realm2", "nowhere", ""), _options(1)),
    3: (_options(3), _URI),
    5: (_one_of("secret", "wrong", "", "00" * 96), _options(5)),
    6: (_options(6), _URI),
    8: (_one_of(*(68,) * 9, 48), IDENT, _options(8), _URI, *_PAYLOAD),
    16: (IDENT, _options(16), _URI, *_PAYLOAD),
    32: (IDENT, _options(32), _URI),
    34: (IDENT, IDENT, _options(34)),
    48: (IDENT, _options(48), _CALLED, *_PAYLOAD),
    49: (IDENT, _options(49)),
    64: (IDENT, _options(64), _URI),
    66: (IDENT, IDENT, _options(66)),
    70: (IDENT, _options(70), *_PAYLOAD),
}
_IN_SESSION: Final = (8, 16, 32, 34, 48, 49, 64, 66, 70)
CODES: Final = (*FORMS, *_IN_SESSION * 3, 16, 32, 48, 48, 64, 70)  # most end no session
_OTHERS: Final = (0, 2, 4, 7, 17, 33, 35, 36, 50, 65, 67, 68, 69, 99, -1, 2**40, "16", None, 16.0)


def message(chance: Random) -> list[Any]:
    """A message that a client might send."""
    code = chance.choice(CODES)
    elements = [make(chance) for make in FORMS[code]]
    if code in (8, 16, 48, 70):
        del elements[len(elements) - chance.randrange(3) :]
    elif code in (34, 66) and chance.random() < 0.7:
        del elements[-1]
    if code == 1 and chance.random() < 0.9:
        elements[1].setdefault("roles", _roles(chance))
    return [code, *elements]


def mutated_message(value: Any, chance: Random, family: Family) -> Any:
    """Return a copy of the message with one mutation."""
    if type(value) is not list or not value or chance.random() < 0.05:
        return message(chance)
    changed = list(value)
    code = changed[0] if type(changed[0]) is int else None
    form = FORMS.get(code, ()) if code is not None else ()
    kind = chance.randrange(16)
    if kind == 0:
        changed[0] = chance.choice((*CODES, *_OTHERS))
    elif kind == 1:
        del changed[chance.randrange(len(changed)) :]
    elif kind == 2:
        changed.append(_value(chance))
    elif kind < 8 and form:
        at = chance.randrange(len(form)) + 1  # replace one element with another valid one
        changed[at : at + 1] = [form[at - 1](chance)]
    elif kind < 11 and code in OPTIONS:
        _change_options(changed, OPTIONS[code], chance)
    elif kind == 11:
        changed[chance.randrange(len(changed))] = Octets(chance.choice(_OF_FORMAT[family]))
    else:
        at = chance.randrange(len(changed))
        changed[at] = mutated_value(changed[at], chance, family)
    return changed


def _change_options(changed: list[Any], options: Mapping[str, Made], chance: Random) -> None:
    places = [at for at, each in enumerate(changed) if type(each) is dict]
    if places:
        name = chance.choice(tuple(options))
        value = options[name](chance) if chance.random() < 0.7 else chance.choice(_STRANGE)
        changed[places[0]] = {**changed[places[0]], name: value}


def mutated_value(value: Any, chance: Random, family: Family) -> Any:
    """Return a different value, or this one with a mutation somewhere inside."""
    kind = type(value)
    within = _WITHIN.get(kind)
    if within is not None and value and chance.random() < 0.7:
        return within(value, chance, family)
    if kind is int and chance.random() < 0.5:
        return value + chance.choice((-1, 1, 256, -(2**32), 2**32))
    return Octets(chance.choice(_OF_FORMAT[family])) if chance.random() < 0.1 else _value(chance)


def _within_list(value: list[Any], chance: Random, family: Family) -> Any:
    changed = list(value)
    at = chance.randrange(len(changed))
    if chance.random() < 0.3:
        changed[at : at + 1] = [changed[at], changed[at]] if chance.random() < 0.5 else []
    else:
        changed[at] = mutated_value(changed[at], chance, family)
    return changed


def _within_map(value: dict[Any, Any], chance: Random, family: Family) -> Any:
    key = chance.choice(tuple(value))
    kind = chance.randrange(4)
    if kind == 0:
        return {name: each for name, each in value.items() if name is not key}
    if kind == 1:
        return Pairs([*value.items(), (key, value[key])])
    return {**value, key: mutated_value(value[key], chance, family)}


def _within_text(value: str, chance: Random, family: Family) -> Any:
    return value + chance.choice((".", "..", "\0", "\ud800", "x", " ")) if chance.random() < 0.4 else _value(chance)


_WITHIN: Final[Mapping[type, Callable[[Any, Random, Family], Any]]] = {
    list: _within_list,
    dict: _within_map,
    str: _within_text,
}


def mutated_talk(talk: list[Any], chance: Random, family: Family, others: Callable[[], list[Any]]) -> list[Any]:
    """Apply one to four mutations to a message sequence, possibly splicing from `others`. Raw bytes stay unchanged."""
    changed = list(talk)
    for _ in range(chance.choice((1, 1, 2, 3, 4))):
        kind = chance.randrange(10)
        at = chance.randrange(len(changed) + 1)
        if kind == 0 and len(changed) > 1:
            del changed[at : at + chance.randint(1, 2)]
        elif kind == 1:
            changed[at:at] = changed[at : at + chance.randint(1, 3)]
        elif kind == 2:
            piece = others()
            begin = chance.randrange(len(piece) + 1)
            changed[at:at] = piece[begin : begin + chance.randint(1, 3)]
        elif kind < 5 or at == len(changed):
            changed[at:at] = [message(chance)]
        elif type(changed[at]) is Octets:
            changed[at] = message(chance)
        else:
            changed[at] = mutated_message(changed[at], chance, family)
    return changed
