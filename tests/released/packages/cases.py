"""Generate uses of the client packages, as source code for `probe.mjs` and `probe.py`."""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple


class Language(NamedTuple):
    """The parts of the cases. In a template, `@` stands for a value or for options."""

    values: list[str]
    containers: list[str]
    carriers: list[str]
    options: dict[str, list[str]]  # template -> its options


def _each(text: str) -> list[str]:
    return [part.strip() for line in text.strip().splitlines() for part in line.split(" | ")]


_COMMON: Final = r"""
    0 | -0.0 | 1.5 | 1e300 | 2 ** 53 | "" | "é😀" | "\ud83d" | "a\0" | "\0" | "\0aGk=" | [] | {}
"""
_JS_REQUEST: Final = """
    timeoutS: 20 | timeoutS: "20" | timeoutS: Infinity | timeoutS: undefined | timeout: 5 | kwargs: {a: 1}
    kwargs: new Map() | kwargs: {toJSON: () => ({a: 1})} | acknowledge: true | repeatable: 1
    retain: null | retain: 0 | key: "" | key: null | key: false | signal: null | signal: {} | exclude_me: false
    signal: new AbortController().signal | excludeMe: false | excludeAuthid: [] | __proto__: {kwargs: {b: 2}}
    meta: {_tenantId: 1} | meta: {_error: "a"} | meta: {plain: 1} | meta: null | delayS: 0
"""
JAVASCRIPT: Final = Language(
    values=_each(_COMMON)
    + _each("""
        null | undefined | true | NaN | -Infinity | 1n | Symbol() | (() => 1) | new Map([[1, 2]]) | new Set([1]) | /a/
        new Date(0) | new Date(NaN) | new Error("a") | new URL("ws://a/") | new Float32Array(2) | new String("a")
        new Number(1) | Object.create(null) | new (class { a = 1; b = () => 2 })() | [, 1] | new Blob([])
        {[Symbol.toStringTag]: "Money", cents: 1} | [Promise.resolve()] | new AbortController().signal
    """),
    containers=_each("[@, @] | {a: @, 1: @} | [{toJSON: () => (@)}]"),
    carriers=_each("""
        call([@]) | call([], {kwargs: {a: @}}) | publish([@]) | answer(() => (@))
        answer(() => new Result([1], {a: @})) | answer(() => { throw new WampError("app.error", ["a"], {b: @}) })
    """),
    options={
        "call([1], {@})": _each(_JS_REQUEST),
        "publish([1], {@})": _each(_JS_REQUEST),
        "publish([1], {}, {@})": _each("""
            match: "prefix" | match: null | match: "" | rewind: 0 | rewind: 1 | cursor: null | cursor: "" | name: "a"
            onMissed: null | onMissed: false | getRetained: true | get_retained: true | sequential: 1 | remaining: 1
        """),
        "answer(() => 1, {@})": _each("""
            match: "prefix" | match: null | invoke: "last" | invoke: false | replace: 1 | concurrency: 0
            concurrency: 2 | concurrency: "2" | discloseCaller: true | timeoutS: 1
        """),
        "connect({@})": _each("""
            debug: true | urls: [new URL(url)] | urls: [url.replace("ws", "http")] | timeoutS: "20" | heartbeatS: "5"
            urls: [url.replace("//", "//a:b@")] | onError: null | password: "a" | secret: "a" | secret: null
            privateKey: "a" | authmethods: ["ticket"] | binary: 1
            lazy: true | proxy: false | hooks: [{}] | hooks: null | encoder: null | onError: false
        """),
        # A lone `secret` is left out: the first package ignored it, and the next one logs in with it.
        "connect({authid: null, ticket: undefined, @})": _each('debug: true | password: "a" | privateKey: "a"'),
        "call([1], @)": _each('0 | "a" | true | []'),
        "answer(@)": _each("""
            (got) => call(got.args, got) | (got) => publish([got]).then(() => 1)
            () => { throw new WampError("app.error", "a") } | () => { throw new WampError("app.error", {a: 1}) }
        """),
    },
)
JAVASCRIPT_BYTES: Final = _each('new Uint8Array([1, 255]) | Buffer.from("a") | new ArrayBuffer(2)')
_PYTHON_REQUEST: Final = """
    "timeout_s": 20 | "timeout_s": None | "timeout_s": inf | "kwargs": None | "kwargs": {"self": 1} | "kwargs": []
    "kwargs": UserDict(a=1) | "meta": {"_tenantId": 1} | "meta": {"_error": "a"} | "meta": None
"""
PYTHON: Final = Language(
    values=_each(_COMMON)
    + _each(r"""
        None | True | nan | inf | -inf | 2 ** 70 | b"" | b"\xff" | bytearray(2) | Decimal("1.10") | Decimal("NaN")
        HTTPStatus.OK | HTTPMethod.GET | {1} | {None: 1, 2.5: 2} | {nan: 1} | {"\0aGk=": 1} | Counter("aa")
    """),
    containers=_each('[@, @] | (@,) | {"a": @, 1: @}'),
    carriers=_each("""
        call([@]) | call([], {"kwargs": {"a": @}}) | publish([@]) | answer(@) | answer(Result([1], {"a": @}))
        answer(WampError("app.error", "a", kwargs={"b": @}))
    """),
    options={
        "call([1], {@})": _each(_PYTHON_REQUEST + '"repeatable": 1 | "repeatable": None'),
        "publish([1], {@})": _each(_PYTHON_REQUEST + '"retain": None | "key": "" | "exclude_authid": {"a"}'),
        "publish([1], {}, {@})": _each("""
            "match": "prefix" | "match": None | "rewind": 1 | "cursor": () | "on_missed": None | "get_retained": 1
            "sequential": True | "remaining": True
        """),
        "publish([@])": [r'"\0aGk=\n"'],
        "answer(1, {@})": _each('"match": None | "invoke": "last" | "invoke": None | "replace": 1 | "concurrency": 2'),
        "connect({@})": _each("""
            "urls": {url} | "urls": [f" {url} "] | "urls": [url.replace("ws", "http", 1)] | "urls": [url + "?a=b"]
            "urls": [url.replace("//", "//a@")] | "urls": [url.replace("//", "//a:b@")] | "token": None | "tls": False
            "authid": "", "ticket": None | "heartbeat_s": 5.5 | "proxy": False | "hooks": [] | "encoder": str
        """),
    },
)


def generate(language: Language, seed: int, count: int) -> list[str]:
    """Return a case for each value and each option, and `count` combinations of either."""
    random = Random(seed)

    def fill(template: str, depth: int) -> str:
        first, *rest = template.split("@")
        return first + "".join(value(depth) + each for each in rest)

    def value(depth: int) -> str:
        is_nested = depth and random.random() < 0.7
        return fill(random.choice(language.containers), depth - 1) if is_nested else random.choice(language.values)

    cases = [carrier.replace("@", each) for each in language.values for carrier in language.carriers]
    cases += [template.replace("@", each) for template, options in language.options.items() for each in options]
    for _ in range(count):
        template = random.choice([each for each in language.options if "{@}" in each])
        cases.append(template.replace("@", ", ".join(random.sample(language.options[template], 3))))
        cases.append(fill(random.choice(language.carriers), 3))
    return list(dict.fromkeys(cases))
