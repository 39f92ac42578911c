"""The session ids of callers and publishers, and the further data of a login."""

from __future__ import annotations

import copy
import gc
import pickle
import subprocess
import sys
import weakref
from dataclasses import asdict, astuple, dataclass, replace
from pathlib import Path
from threading import Lock
from typing import Any

import msgspec
import pytest

import wampha_client
from tests.support.wampclient import EVENT, HELLO, INVOCATION, REGISTER, SUBSCRIBE
from tests.unit.python_client.network import POSITION, Network
from wampha_client import Call, Event, Session
from wampha_client._added import set_added
from wampha_client.twisted import Client


@pytest.mark.parametrize("details", [{}, {"caller": 41}, {"caller": 41, "x_job": ["job", "run", "ticket"]}])
def test_a_call_has_the_session_id_of_a_disclosed_caller(network: Network, details: dict[str, Any]) -> None:
    line = network.connect()
    calls: list[Call] = []
    network.client.register("work", calls.append)
    line.confirm(REGISTER, 5)
    line.send(INVOCATION, 1, 5, details, [{"details": {}}])
    assert [call.caller_session for call in calls] == [details.get("caller")]


@pytest.mark.parametrize("details", [{}, {"publisher": 42}])
def test_an_event_has_the_session_id_of_a_disclosed_publisher(network: Network, details: dict[str, int]) -> None:
    line = network.connect()
    events: list[Event] = []
    network.client.subscribe("news", events.append)
    line.answer(POSITION, {})
    line.confirm(SUBSCRIBE, 5)
    line.send(EVENT, 5, 1, details)
    assert [event.publisher_session for event in events] == [details.get("publisher")]


def test_an_event_keeps_its_session_id_when_another_event_is_freed() -> None:
    kept = Event("news", [], {})
    freed = Event("news", [], {})
    set_added(kept, 41)
    set_added(freed, 42)
    del freed
    assert kept.publisher_session == 41


def test_a_call_has_both_its_metadata_and_the_session_id(network: Network) -> None:
    line = network.connect()
    calls: list[Call] = []
    network.client.register("work", calls.append)
    line.confirm(REGISTER, 5)
    line.send(INVOCATION, 1, 5, {"caller": 41, "_tenant": "blue"})
    assert [(call.meta, call.caller_session) for call in calls] == [({"_tenant": "blue"}, 41)]


@pytest.mark.parametrize("details", [{}, {"retained": True}])
def test_an_event_says_if_it_is_retained(network: Network, details: dict[str, bool]) -> None:
    line = network.connect()
    events: list[Event] = []
    network.client.subscribe("news", events.append, get_retained=True)
    line.answer(POSITION, {})
    line.confirm(SUBSCRIBE, 5)
    line.send(EVENT, 5, 1, details)
    assert [event.retained for event in events] == [bool(details)]


def test_a_session_has_the_extra_of_its_welcome_but_does_not_print_it(network: Network) -> None:
    network.start()
    line = network.admit(authextra={"key": "secret"})
    assert network.client.session.extra == {"key": "secret"}
    assert "secret" not in repr(network.client.session)
    assert list(asdict(network.client.session)) == ["id", "authid", "authrole", "url", "node"]
    network.fail_over(line)
    assert network.client.session.extra == {}


def test_a_session_keeps_a_change_to_an_empty_extra(network: Network) -> None:
    network.connect()
    network.client.session.extra["room"] = 7
    assert network.client.session.extra == {"room": 7}


def test_a_program_can_decode_a_session_and_add_fields_to_it() -> None:
    session = Session(1, "ann", "user", "ws://a/", None)
    decoded = msgspec.json.decode(msgspec.json.encode(session), type=Session)
    assert (decoded, decoded.extra) == (session, {})

    @dataclass(frozen=True)
    class Login(Session):
        tenant: str

    assert Login(1, "ann", "user", "ws://a/", None, "blue").tenant == "blue"


def test_printing_a_session_copies_none_of_its_fields() -> None:
    @dataclass(frozen=True, repr=False)
    class Login(Session):
        lock: object

    assert "authid='ann'" in repr(Login(1, "ann", "user", "ws://a/", None, Lock()))


def test_each_login_sends_the_authextra_that_the_client_was_given(network: Network) -> None:
    given: dict[str, Any] = {"rooms": [7], "key": b"\xff"}
    network.start(authextra=given)
    given["rooms"].clear()
    for _ in range(2):
        line = network.accept()
        assert line.take(HELLO)[2]["authextra"] == {"rooms": [7], "key": "\0/w=="}
        line.lose()


def test_authextra_cannot_replace_the_keys_of_a_login_method(network: Network) -> None:
    network.start(private_key="ab" * 32, authextra={"pubkey": "other", "room": 7})
    sent = network.accept().take(HELLO)[2]["authextra"]
    assert sent["room"] == 7
    assert len(sent["pubkey"]) == 64


@pytest.mark.parametrize(("authextra", "message"), [("room", "must be a dict"), ({"rooms": {7}}, "type set")])
def test_unusable_authextra_fails_at_once(authextra: Any, message: str) -> None:
    with pytest.raises(TypeError, match=message):
        Client(["ws://a/"], realm="realm1", authextra=authextra)


LOGIN = (1, "ann", "user", "ws://a/", None)


@dataclass(frozen=True)
class RequiredExtra(Session):
    extra: str
    tenant: str


@dataclass(frozen=True)
class OptionalExtra(Session):
    extra: str = "plain"
    _extra: str = "private"


class Tagged:
    __slots__ = ("tag",)
    extra = "inherited"


def copies(session: Session) -> list[Session]:
    return [copy.copy(session), copy.deepcopy(session), pickle.loads(pickle.dumps(session)), replace(session)]


@pytest.mark.parametrize("kind", [RequiredExtra, OptionalExtra])
def test_a_subclass_of_session_keeps_its_own_field_extra(kind: type[Session]) -> None:
    session = kind(*LOGIN, "own", "blue")
    for each in [session, *copies(session)]:
        assert each.extra == "own"
        assert list(vars(each).values()) == list(asdict(each).values()) == [*LOGIN, "own", "blue"]


def test_a_subclass_of_session_decides_if_its_field_extra_is_required() -> None:
    assert OptionalExtra(*LOGIN).extra == "plain"
    with pytest.raises(TypeError, match="'extra'"):
        RequiredExtra(*LOGIN, tenant="blue")


def test_a_subclass_of_session_can_set_an_attribute_extra() -> None:
    class Login(Session):
        pass

    login = Login(*LOGIN)
    assert not hasattr(login, "extra")
    login.extra = "own"
    assert copy.copy(login).extra == "own"


def test_a_subclass_of_session_can_inherit_slots_and_extra_from_another_base() -> None:
    class Login(Session, Tagged):
        pass

    assert Login.extra == Login(*LOGIN).extra == "inherited"


def test_a_subclass_of_session_can_inherit_a_slot_extra() -> None:
    class Slotted:
        __slots__ = ("extra",)

    class Login(Session, Slotted):
        pass

    login = Login(*LOGIN)
    login.extra = "own"
    assert login.extra == "own"
    assert "extra" not in vars(login)


def test_a_subclass_of_session_can_inherit_a_fallback_for_missing_attributes() -> None:
    class Lenient:
        def __getattr__(self, name: str) -> str:
            return f"no {name}"

    class Login(Session, Lenient):
        pass

    assert (Login(*LOGIN).extra, Login(*LOGIN).tenant) == ("no extra", "no tenant")


def test_a_misspelt_attribute_is_an_error() -> None:
    with pytest.raises(AttributeError, match="'Session' object has no attribute 'extras'"):
        _ = Session(*LOGIN).extras


def test_dir_lists_the_added_attributes_beside_the_fields() -> None:
    assert {"authid", "extra"} <= set(dir(Session(*LOGIN)))
    assert {"topic", "publisher_session"} <= set(dir(Event("news", [], {})))
    assert {"procedure", "caller_session"} <= set(dir(Call("add", [], {})))


def test_dir_lists_a_name_once_even_if_a_program_has_set_it() -> None:
    session = Session(*LOGIN)
    object.__setattr__(session, "extra", "own")
    assert dir(session).count("extra") == 1


def test_a_subclass_of_session_can_inherit_further_names_for_dir() -> None:
    class Listing:
        def __dir__(self) -> list[str]:
            return [*super().__dir__(), "tenant"]

    class Login(Session, Listing):
        pass

    assert {"authid", "tenant"} <= set(dir(Login(*LOGIN)))


def test_each_name_that_dir_lists_can_be_read() -> None:
    for each in (Session, Session(*LOGIN), type("Login", (Session,), {})(*LOGIN)):
        assert [name for name in dir(each) if not hasattr(each, name)] == []


def test_a_subclass_of_session_can_inherit_a_property_extra() -> None:
    class Greeter:
        @property
        def extra(self) -> str:
            return f"Hello, {self.authid}"

    class Login(Session, Greeter):
        pass

    assert Login(*LOGIN).extra == "Hello, ann"


def test_only_the_original_session_has_the_extra_and_frees_it() -> None:
    class Secrets(dict):
        """A dict that a weak reference can follow."""

    session = Session(*LOGIN)
    set_added(session, Secrets(key="secret"))
    assert [each.extra for each in copies(session)] == [{}] * 4
    secrets = weakref.ref(session.extra)
    assert secrets() == {"key": "secret"}
    del session
    assert secrets() is None


def test_a_session_that_a_program_has_created_leaves_no_extra_behind() -> None:
    session = Session(*LOGIN)
    roles = weakref.ref(session.extra.setdefault("roles", {"admin"}))
    del session
    assert roles() is None


# Exit handlers run in reverse order, so this one runs after that of `weakref`.
READS_AT_EXIT = f"""
import atexit
atexit.register(lambda: print(session.extra))

from wampha_client import Session
from wampha_client._added import set_added
session = Session(*{LOGIN})
set_added(session, dict(key="secret"))
"""


def test_an_exit_handler_can_read_the_extra() -> None:
    sources = Path(wampha_client.__file__).parents[1]
    printed = subprocess.check_output([sys.executable, "-c", READS_AT_EXIT], cwd=sources, text=True)
    assert printed == "{'key': 'secret'}\n"


@pytest.mark.parametrize(
    ("base", "values"),
    [(Event, ("news", [], {}, None, None, None, False, {})), (Call, ("add", [], {}, None, None, {}, False))],
)
def test_a_session_id_changes_no_fields_or_parameters(base: type, values: tuple[object, ...]) -> None:
    @dataclass(frozen=True)
    class Routed(base):
        tenant: str = ""

    received = base(*values)
    set_added(received, 41)
    assert astuple(received) == tuple(vars(received).values()) == values
    assert base(*astuple(received)) == received
    assert Routed(*astuple(received), "blue").tenant == "blue"


def test_freeing_an_event_runs_no_python_code_that_could_swallow_a_signal() -> None:
    events = [Event("news", [], {})]
    set_added(events[0], 42)
    steps: list[str] = []
    gc.disable()  # a collection could run the finalizers of other objects
    sys.setprofile(lambda _frame, step, _argument: steps.append(step))
    events.clear()
    sys.setprofile(None)
    gc.enable()
    assert "call" not in steps


def test_equal_events_have_their_own_session_ids_beside_other_weak_references() -> None:
    events = [Event("news", [], {}) for _ in range(3)]
    references = [weakref.ref(event) for event in events]
    for event, session in zip(events, (41, None, 43), strict=True):
        set_added(event, session)
    assert [reference().publisher_session for reference in references] == [41, None, 43]


def test_an_event_keeps_its_session_id_in_a_weak_cache_and_behind_a_proxy() -> None:
    event = Event("news", [], {})
    older = weakref.WeakValueDictionary(latest=event)
    set_added(event, 41)
    newer = weakref.WeakValueDictionary(latest=event)
    proxy = weakref.proxy(event)
    assert [each.publisher_session for each in (older["latest"], newer["latest"], proxy)] == [41, 41, 41]


def test_a_failing_property_of_a_subclass_runs_once() -> None:
    class Order(Event):
        @property
        def total(self) -> int:
            return self.args.pop().total

    order = Order("orders", [None, None], {})
    assert not hasattr(order, "total")
    assert order.args == [None]
