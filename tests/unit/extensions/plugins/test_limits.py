"""A module's limits, and the JSON that it reads and writes."""

from __future__ import annotations

import gc
import json
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any

import cbor2
import msgpack
import pytest
import wasmtime
from wasmtime import _func

from tests.support.plugins import FAULTS, Module, rules
from wampha.config.plugins import PluginSettings
from wampha.extensions.plugins import modules
from wampha.extensions.plugins.extension import load
from wampha.extensions.plugins.instance import LOG_LINES_MAX
from wampha.extensions.plugins.values import PLUGIN_TEXT_MAX, PluginFailed, arguments_of, result_of
from wampha.limits import MIB, Limits
from wampha.messages.payload import NOTHING, Family, Payload, Untranscodable

WASI = '(import "wasi_snapshot_preview1" "{0}" (func ${0} (param {1}) (result i32)))'


class Loaded:
    def __init__(self, folder: Path, wasm: bytes, **settings: Any) -> None:
        (folder / "test.wasm").write_bytes(wasm)
        self.lines: list[str] = []
        given = PluginSettings(name="test", module=str(folder / "test.wasm"), **settings)
        self.plugin = load(given, lambda _, text: self.lines.append(text))

    def __call__(self, function: str, data: Any = None) -> Any:
        return self.plugin.call(function, json.dumps(data).encode(), Limits(), checks_payload=False)[1].value


@pytest.mark.parametrize("fault", [*FAULTS, "J"])
def test_a_fault_ends_only_its_own_call(tmp_path: Path, fault: str) -> None:
    call = Loaded(tmp_path, rules())
    with pytest.raises(PluginFailed):
        call("check", f"!{fault}")
    assert call("check") is True


def test_a_failure_erases_what_the_module_has_stored(tmp_path: Path) -> None:
    module = Module()
    once = f"(if (global.get $calls) (then {module.answers('again')})) (global.set $calls (i32.const 1))"
    call = Loaded(tmp_path, module.build({"once": once + module.answers("first"), "trap": FAULTS["T"]}))
    assert [call("once"), call("once")] == ["first", "again"]
    with pytest.raises(PluginFailed):
        call("trap")
    assert call("once") == "first"


def test_a_panic_shows_its_own_message(tmp_path: Path) -> None:
    module = Module()
    bodies = {"panic": f"(call $error {module.block('no price')})", "wild": "(call $error (i64.const -5))"}
    call = Loaded(tmp_path, module.build({name: f"{body} (unreachable)" for name, body in bodies.items()}))
    for name, cause in (("panic", "no price"), ("wild", "it trapped")):
        with pytest.raises(PluginFailed, match=cause):
            call(name)


def test_an_unfilled_block_does_not_show_an_earlier_input(tmp_path: Path) -> None:
    module = Module()
    unfilled = "(call $error (call $alloc (i64.const 100)))"
    call = Loaded(tmp_path, module.build({"yes": module.answers(True), "unfilled": unfilled}))
    call("yes", "secret " * 50)
    with pytest.raises(PluginFailed) as failed:
        call("unfilled")
    assert "secret" not in str(failed.value)


def test_replaced_instances_are_freed(tmp_path: Path) -> None:
    before = len(_func.FUNCTIONS.handles)
    call = Loaded(tmp_path, rules())
    for mark in "FJT":
        with suppress(PluginFailed):
            call("check", f"!{mark}")
    call("check")
    del call.plugin
    gc.collect()
    assert len(_func.FUNCTIONS.handles) <= before


@pytest.mark.limit("TABLE_ELEMENTS_MAX")
def test_memory_and_tables_stop_growing_at_their_limits(tmp_path: Path) -> None:
    module = Module()
    grows = {
        "memory": "(memory.grow (i32.const 15))",
        "table": "(table.grow $table (ref.null func) (i32.const 99999))",
    }
    bodies = {
        name: f"(if (i32.lt_s {grow} (i32.const 0)) (then {module.answers(False)})) {module.answers(True)}"
        for name, grow in grows.items()
    }
    call = Loaded(tmp_path, module.build({f"grow_{name}": body for name, body in bodies.items()}), memory_bytes=MIB)
    assert [call(f"grow_{name}") for name in grows for _ in range(2)] == [True, False, True, False]


@pytest.mark.limit("HOST_CALLS_MAX")  # the plug-in's call fails, and its request is refused
@pytest.mark.limit("LOG_LINES_MAX")
def test_host_calls_and_log_lines_are_limited_and_stay_text(tmp_path: Path) -> None:
    module = Module()
    flood = f"(local $b i64) (local.set $b {module.block(chr(27) + '[2J' + chr(10) + 'x' * 900)})"
    call = Loaded(tmp_path, module.build({"flood": flood + "(loop $again (call $log (local.get $b)) (br $again))"}))
    with pytest.raises(PluginFailed, match="more than 200 times"):
        call("flood")
    assert len(call.lines) == LOG_LINES_MAX
    assert call.lines[0].startswith("\\x1b[2J\\nxxx") and len(call.lines[0]) < PLUGIN_TEXT_MAX + 10


def test_a_module_reads_its_config(tmp_path: Path) -> None:
    module = Module()
    bodies = {key: f"(call $answer (call $config {module.block(key)}))" for key in ("text", "tree", "none")}
    call = Loaded(tmp_path, module.build(bodies), config={"text": '"é"', "tree": {"a": (1, None)}})
    assert (call("text"), call("tree")) == ("é", {"a": [1, None]})
    with pytest.raises(PluginFailed, match="no output"):
        call("none")


@pytest.mark.parametrize(
    ("name", "count"), [("poll_oneoff", 4), ("path_open", 9), ("sock_accept", 3), ("fd_read", 4), ("fd_prestat_get", 2)]
)
def test_wasi_offers_no_sleep_file_or_socket(tmp_path: Path, name: str, count: int) -> None:
    module = Module()
    body = f"(if (call ${name} {'(i32.const 3) ' * count}) (then {module.answers('refused')}))"
    assert Loaded(tmp_path, module.build({"use": body}, imports=WASI.format(name, "i32 " * count)))("use") == "refused"


@pytest.mark.limit("_RANDOM_BYTES_MAX")  # WASI's error "not supported"
def test_wasi_gives_a_limited_number_of_random_bytes(tmp_path: Path) -> None:
    module = Module()
    get = "(if (call $random_get (i32.const 999) (i32.const {})) (then {})) {}"
    bodies = {f"get{count}": get.format(count, module.answers(False), module.answers(True)) for count in (4096, 4097)}
    call = Loaded(tmp_path, module.build(bodies, imports=WASI.format("random_get", "i32 i32")))
    assert [call(name) for name in bodies] == [True, False]


@pytest.mark.limit("LINKS_MAX")
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("(func $f (loop $again (br $again))) (start $f)", "`fuel`"),
        ('(func (export "_initialize") (loop $again (br $again)))', "`fuel`"),
        ("(memory 1000)", "`memory_bytes`"),
        ("(table 200000 funcref)", "table"),
        ("(memory 1) (memory 1)", "memory count"),
        ("(memory 1 1 shared)", "invalid"),
        ("(memory i64 1)", "invalid"),
        ("(type $a (array (mut i8))) (func (drop (array.new_default $a (i32.const 9))))", "invalid"),
        ('(import "env" "fetch" (func))', "imports env fetch"),
        ('(import "env" "console.log" (func))', "call the template's log"),
        ('(import "env" "seed" (func))', "without Math.random"),
        ('(import "extism:host/env" "alloc" (func))', "cannot start"),
        ("(func $f)" + "".join(f'(export "f{n}" (func $f))' for n in range(501)), "more than 500 imports and exports"),
    ],
    ids=lambda each: each[:30],
)
def test_a_module_that_exceeds_a_limit_does_not_load(tmp_path: Path, text: str, cause: str) -> None:
    with pytest.raises(PluginFailed, match=cause):
        Loaded(tmp_path, bytes(wasmtime.wat2wasm(f"(module {text})")))


def test_the_wait_for_the_compiler_is_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    modules.compiler()
    released, compile_module = threading.Event(), wasmtime.Module
    monkeypatch.setattr(modules, "COMPILE_S", 0.01)
    monkeypatch.setattr(wasmtime, "Module", lambda *args: released.wait() and compile_module(*args))
    with pytest.raises(PluginFailed, match="compiling took more"):
        Loaded(tmp_path, Module().build({"slow_to_compile": ""}))
    released.set()


def _json(text: str) -> Payload:
    return Payload(Family.JSON, 1, text.encode())


def _msgpack(*args: Any) -> Payload:
    return Payload(Family.MSGPACK, 1, msgpack.packb(args))


def _cbor(*args: Any) -> Payload:
    return Payload(Family.CBOR, 1, cbor2.dumps(args))


def test_all_serializers_give_the_same_input() -> None:
    args = [b"\x01", "é", 2**64 - 1, -(2**63), 0.5, None, {"a": [True]}]
    shown = ["\0AQ==", *args[1:]]
    for payload in (_json(json.dumps(shown)), _msgpack(*args), _cbor(*args)):
        assert arguments_of(payload) == {"args": shown, "kwargs": {}, "size": len(payload.data)}
    assert arguments_of(NOTHING) == {"args": [], "kwargs": {}, "size": 0}
    for undefined in (_cbor(cbor2.undefined), _msgpack(msgpack.ExtType(0, b"\0"))):
        assert arguments_of(undefined)["args"] == [None]


@pytest.mark.parametrize(
    "payload",
    [
        *map(_json, ('[{"a":1,"\\u0061":2}]', "[NaN]", "[1e999]", f"[{2**64}]", '["\\ud800"]', '[{"\\ud800":1}]')),
        Payload(Family.MSGPACK, 1, b"\x91\x82\xa1a\x01\xa1a\x02"),
        Payload(Family.CBOR, 1, b"\x81\xa2\x61a\x01\x61a\x02"),
        *(
            make(value)
            for make in (_msgpack, _cbor)
            for value in (float("nan"), float("inf"), {1: 2}, {b"a": 1}, "\0AQ==", {"\0": 1})
        ),
        _msgpack(msgpack.ExtType(5, b"x")),
        _msgpack(msgpack.Timestamp(1)),
        *(_cbor(cbor2.CBORTag(*tag)) for tag in ((2, b"\1"), (1, 5), (258, [1]), (55799, 1), (32, "a"), (999, 1))),
    ],
    ids=repr,
)
def test_a_payload_that_receivers_could_read_differently_is_refused(payload: Payload) -> None:
    with pytest.raises(Untranscodable):
        arguments_of(payload)


@pytest.mark.parametrize(
    "answer",
    [
        *("null", "1", '"true"', "{}", '{"allow":true}', '{"args":1}', '{"args":null}', '{"kwargs":[]}', "true true"),
        *('{"args":[NaN]}', '{"args":["\\u0000?"]}', '{"error":"no uri"}', '{"error":false,"args":[]}'),
        '{"args":' + "[" * 70 + "]" * 70 + "}",
        json.dumps({"args": ["x" * 600]}),
    ],
    ids=lambda each: each[:30],
)
def test_a_wrong_answer_to_a_payload_check_is_a_failure(answer: str) -> None:
    with pytest.raises(PluginFailed):
        result_of(answer.encode(), Limits(message_bytes_max=512), checks_payload=True)


@pytest.mark.limit("_ERROR_URI_MAX", "PLUGIN_TEXT_MAX")
def test_an_error_is_short_text() -> None:
    result = result_of(json.dumps({"error": "a.b", "text": "\n" * 900}).encode(), Limits(), checks_payload=True)
    assert result.text == "\\n" * PLUGIN_TEXT_MAX
    with pytest.raises(PluginFailed):
        result_of(json.dumps({"error": "a" * 256}).encode(), Limits(), checks_payload=True)


def test_each_plug_in_has_its_own_limit_for_answers(tmp_path: Path) -> None:
    module = Module()
    wasm = module.build({"long": module.answers("x" * 1500)})
    assert Loaded(tmp_path, wasm, payload_bytes_max=2048)("long") == "x" * 1500
    with pytest.raises(PluginFailed, match="payload_bytes_max"):
        Loaded(tmp_path, wasm, payload_bytes_max=1024)("long")
