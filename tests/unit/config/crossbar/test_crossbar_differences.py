"""Converting a Crossbar node never widens access, and each difference gets a note."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import pytest

from wampha.config.crossbar.endpoints import Relocation
from wampha.config.crossbar.node import Conversion, convert
from wampha.config.crossbar.realms import ACTIONS
from wampha.config.crossbar.variables import Variables
from wampha.errors import ConfigError

ALL: Final = dict.fromkeys(ACTIONS, True)
ANYBODY: Final[dict[str, Any]] = {"name": "anonymous", "permissions": [{"uri": "", "match": "prefix", "allow": ALL}]}
TCP: Final = {"type": "tcp", "port": 8080}
AT: Final = "workers[0].transports[0]"
CONNECTED: Final = {"type": "websocket", "endpoint": {**TCP, "host": "127.0.0.1"}, "url": "ws://127.0.0.1:8080/ws"}


def converted(
    paths: Mapping[str, Any] | None = None,
    *workers: Any,
    endpoint: Any = TCP,
    realm: Any = None,
    components: Any = (),
    variables: Variables | None = None,
    **transport: Any,
) -> Conversion:
    """Convert a router with WebSocket at /ws and the given settings."""
    web = {"type": "web", "endpoint": endpoint, "paths": {"ws": {"type": "websocket"}, **(paths or {})}, **transport}
    realms = [{"name": "realm1", "roles": [ANYBODY], **(realm or {})}]
    router = {"type": "router", "realms": realms, "transports": [web], "components": list(components)}
    return convert({"version": 2, "workers": [router, *workers]}, Relocation(), variables)


def container(name: str = "app.App", **transport: Any) -> dict[str, Any]:
    component = {"type": "class", "classname": name, "realm": "realm1", "transport": {**CONNECTED, **transport}}
    return {"type": "container", "components": [component]}


def test_a_missing_key_is_not_reported_as_an_unsupported_type() -> None:
    paths = {"ws": {"type": "websocket", "auth": {"anonymous": {"type": "static"}, "ticket": {"type": "dynamic"}}}}
    notes = str(converted(paths, components=[{"type": "class", "realm": "realm1"}]))
    assert "auth.ticket: has no authenticator" in notes and "components[0]: has no classname" in notes


# ---- the role that every realm has


def principal(role: str) -> dict[str, Any]:
    tickets = {"type": "static", "principals": {"alice": {"ticket": "secret", "role": role}}}
    return {"ws": {"type": "websocket", "auth": {"ticket": tickets}}}


@pytest.mark.parametrize(
    "given",
    [
        {"paths": principal("trusted")},
        {"paths": {"ws": {"type": "websocket", "auth": {"anonymous": {"type": "static", "role": "trusted"}}}}},
        {"paths": {"publish": {"type": "publisher", "realm": "realm1", "role": "trusted"}}},
        {"components": [{"type": "class", "classname": "app.App", "realm": "realm1", "role": "trusted"}]},
    ],
    ids=["principal", "anonymous", "bridge", "component"],
)
def test_the_trusted_role_is_built_in_and_may_do_everything(given: Any) -> None:
    made = converted(**given)
    assert made.missing == made.different == ()
    _, trusted = made.settings["realms"][0]["roles"]
    assert trusted["name"] == "trusted"
    assert [(each["uri"], each["allow"]) for each in trusted["permissions"]] == [("*", ALL), ("wamp.*", ALL)]


def test_the_trusted_role_is_added_only_if_it_is_used() -> None:
    assert [role["name"] for role in converted().settings["realms"][0]["roles"]] == ["anonymous"]


# ---- access restrictions are never dropped


@pytest.mark.parametrize("networks", [["localhost"], ["10.1.0.0/16", "office"], "office", [7.5]])
def test_a_path_with_an_invalid_ip_allowlist_is_not_opened_to_all(networks: Any) -> None:
    options = {"require_ip": networks}
    with pytest.raises(ConfigError, match=r"paths.publish.options.require_ip\[\d\]: should be an address or a network"):
        converted({"publish": {"type": "publisher", "realm": "realm1", "role": "anonymous", "options": options}})


def test_one_network_needs_no_list() -> None:
    options = {"require_ip": "10.1.0.0/16"}
    made = converted({"publish": {"type": "publisher", "realm": "realm1", "role": "anonymous", "options": options}})
    assert made.settings["listeners"][0]["paths"][1]["networks"] == ["10.1.0.0/16"]


def test_a_port_with_incomplete_tls_is_not_opened_without_tls() -> None:
    with pytest.raises(ConfigError) as caught:
        converted(endpoint={**TCP, "tls": {"certificate": "server.crt"}})
    assert f"{AT}.endpoint.tls: key is missing" in caught.value.problems


def test_client_certificates_stay_required() -> None:
    tls = {"certificate": "server.crt", "key": "server.key", "ca_certificates": ["ca.crt"]}
    made = converted({"/": {"type": "nodeinfo"}}, endpoint={**TCP, "tls": tls})
    assert made.settings["listeners"][0]["tls"] == {
        "certificate": "server.crt",
        "key": "server.key",
        "client_ca": "ca.crt",  # and `client_certificate` is `required` unless it is stated
    }


def test_a_port_with_an_empty_client_ca_list_is_not_opened() -> None:
    tls = {"certificate": "server.crt", "key": "server.key", "ca_certificates": []}
    with pytest.raises(ConfigError) as caught:
        converted(endpoint={**TCP, "tls": tls})
    assert any(problem.startswith(f"{AT}.endpoint.tls: has an empty client_ca") for problem in caught.value.problems)


def test_a_disabled_meta_api_is_denied_to_all_roles() -> None:
    made = converted(realm={"options": {"enable_meta_api": False}})
    assert made.missing == made.different == ()
    permissions = made.settings["realms"][0]["roles"][0]["permissions"]
    assert {"uri": "wamp.*", "allow": {}} in permissions
    assert [each["uri"] for each in permissions] == ["", "wamp.*"]


@pytest.mark.parametrize(
    ("stated", "kept"),
    [
        ({"salt": "salt123"}, {}),
        ({"salt": "salt123", "iterations": 100}, {}),
        ({"salt": "salt123", "iterations": 100, "keylen": 16}, {"salt": "salt123", "iterations": 100, "keylen": 16}),
    ],
)
def test_a_secret_is_salted_only_with_all_three_parameters(stated: Any, kept: Any) -> None:
    users = {"type": "static", "users": {"alice": {"secret": "secret", "role": "anonymous", **stated}}}
    made = converted({"ws": {"type": "websocket", "auth": {"wampcra": users}}})
    assert made.settings["listeners"][0]["auth"]["wampcra"]["users"]["alice"] == {
        "secret": "secret",
        "role": "anonymous",
        **kept,
    }


# ---- differences get a note


@pytest.mark.parametrize(
    ("option", "words"),
    [
        ({"max_connections": 100}, "max_connections: is ignored; limits.connections_max applies to all ports"),
    ],
)
def test_ignored_transport_options_name_their_replacement(option: Any, words: str) -> None:
    (line,) = converted(**option).different
    assert line.startswith(f"{AT}.{words}")


@pytest.mark.parametrize(
    ("options", "kept"),
    [
        ({"access_log": True, "hsts": True}, {"access_log": True, "hsts_max_age": 31_536_000}),
        ({"hsts": True, "hsts_max_age": 100}, {"hsts_max_age": 100}),
        ({"hsts_max_age": 100, "access_log": False}, {}),
    ],
)
def test_access_log_and_hsts_are_converted(options: Any, kept: Any) -> None:
    made = converted(options=options)
    (listener,) = made.settings["listeners"]
    assert {key: listener[key] for key in ("access_log", "hsts_max_age") if key in listener} == kept
    assert made.different == ()


def test_disabled_options_get_no_note() -> None:
    made = converted(options={"hsts": False, "access_log": False, "display_tracebacks": False})
    assert made.missing == made.different == ()


def test_serializers_are_listed_only_if_none_is_supported() -> None:
    def missing(*serializers: str) -> tuple[str, ...]:
        return converted({"ws": {"type": "websocket", "serializers": list(serializers)}}).missing

    assert missing("ubjson", "json.batched") == ()
    assert missing("ubjson") == (
        f"{AT}.paths.ws.serializers: are not supported; clients must use JSON, MessagePack or CBOR",
    )


def test_a_websocket_reverse_proxy_becomes_a_proxy_path() -> None:
    backend = {"type": "websocket", "endpoint": {"type": "tcp", "host": "127.0.0.1", "port": 9000}}
    made = converted({"app": {"type": "websocket-reverseproxy", "backend": {**backend, "url": "ws://localhost/live"}}})
    assert made.missing == made.different == ()
    assert made.settings["listeners"][0]["paths"][1] == {
        "path": "/app",
        "type": "proxy",
        "url": "http://127.0.0.1:9000/live",
        "timeout_s": 3600,
        "requests_max": 10_000,
    }


@pytest.mark.parametrize(
    ("service", "timeout_s"),
    [
        ({"type": "reverseproxy", "host": "127.0.0.1", "port": 3000}, 3600),
        ({"type": "caller", "realm": "realm1", "role": "anonymous"}, 86_400),
        ({"type": "wsgi", "module": "app", "object": "app"}, 86_400),
        ({"type": "resource", "classname": "app.Page"}, 86_400),
    ],
)
def test_web_paths_get_the_maximum_timeouts(service: Any, timeout_s: int) -> None:
    made = converted({"app": service})
    assert made.missing == made.different == ()
    assert made.settings["listeners"][0]["paths"][1]["timeout_s"] == timeout_s


def test_ignored_reverse_proxy_options_are_listed() -> None:
    proxy = {"type": "reverseproxy", "host": "127.0.0.1", "port": 3000}
    made = converted({"app": {**proxy, "forwarded_port": 443, "forwarded_proto": "https"}})
    assert [line.split(":")[0] for line in made.different] == [
        f"{AT}.paths.app.forwarded_port",
        f"{AT}.paths.app.forwarded_proto",
    ]


LOGIN: Final = principal("anonymous")["ws"]


@pytest.mark.parametrize("more", [{}, {"anonymous": {"type": "static"}}], ids=["must", "may"])
def test_a_class_that_has_a_login_uses_it(more: Any) -> None:
    ws = {"type": "websocket", "auth": {**more, **LOGIN["auth"]}}
    made = converted({"ws": ws}, container())
    (component,) = made.settings["components"]
    assert "role" not in component and component["router"] == {"url": CONNECTED["url"]}
    told = container()
    told["components"][0]["role"] = "anonymous"
    (component,) = converted({"ws": ws}, told).settings["components"]
    assert "router" not in component and component["role"] == "anonymous"
    assert made.missing == made.different == ()


@pytest.mark.parametrize(
    ("transport", "router"),
    [
        ({"endpoint": {**TCP, "port": 9000}}, {"url": "ws://localhost:9000/ws"}),
        ({"endpoint": {**TCP, "host": "router.example.com"}}, {"url": "ws://router.example.com:8080/ws"}),
        (
            {"endpoint": {**TCP, "tls": {"hostname": "a.b", "ca_certificates": ["a"], "certificate": "c", "key": "d"}}},
            {"url": "wss://a.b:8080/ws", "address": "localhost:8080", "ca": ["a"], "certificate": "c", "key": "d"},
        ),
        (
            {"type": "rawsocket", "endpoint": {"type": "unix", "path": "a.sock"}, "url": "rs://unix:a.sock"},
            {"url": "rs://localhost", "address": "unix:a.sock"},
        ),
    ],
    ids=["port", "host", "tls", "socket"],
)
def test_a_class_keeps_its_router_address(transport: Any, router: Any) -> None:
    made = converted({"ws": LOGIN}, container(**transport))
    assert made.settings["components"][0]["router"] == router
    assert made.missing == made.different == ()


def test_a_class_without_an_endpoint_is_left_out() -> None:
    given = container()
    del given["components"][0]["transport"]
    made = converted(None, given)
    assert "components" not in made.settings
    assert made.missing == ("workers[1].components[0]: has no role and no transport endpoint to connect to",)


def test_built_in_crossbar_classes_are_listed() -> None:
    (line,) = converted(None, container("crossbar.adapter.postgres.PostgreSQLCallee")).missing
    assert "crossbar.adapter.postgres.PostgreSQLCallee is a part of Crossbar.io" in line


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        ("crossbar.adapter.rest.MessageForwarder", "Forwarder"),
        ("crossbar.bridge.rest.MessageForwarder", "Forwarder"),
        ("crossbar.bridge.rest.callee.RESTCallee", "Callee"),
    ],
)
def test_http_bridge_classes_are_replaced(theirs: str, ours: str) -> None:
    made = converted(None, container(theirs))
    assert made.missing == ()
    (component,) = made.settings["components"]
    assert (component["name"], component["class"]) == (theirs.rpartition(".")[2], f"wampha.components.to_http.{ours}")


def test_unsupported_guest_options_are_listed() -> None:
    options = {"stdin": {"type": "json", "value": 1}, "stdout": "drop"}
    made = converted(None, {"type": "guest", "executable": "node", "options": options})
    assert [line.split(":")[0] for line in made.missing] == ["workers[1].options.stdin"]
    assert made.different == ("workers[1].options.stdout: is not supported",)


@pytest.mark.parametrize(("inherit", "variables"), [(True, None), (False, []), (["PATH", "HOME"], ["PATH", "HOME"])])
def test_programs_inherit_the_same_environment_variables(inherit: Any, variables: Any) -> None:
    options = {"env": {"inherit": inherit, "vars": {"A": "b"}}}
    made = converted(
        None, {"type": "guest", "executable": "node", "options": options}, {**container(), "options": options}
    )
    assert made.missing == made.different == ()
    for component in made.settings["components"]:
        assert (component.get("inherit"), component["environment"]) == (variables, {"A": "b"})


def test_payload_validation_is_listed_as_missing() -> None:
    permission = {**ANYBODY["permissions"][0], "validate": {"call": "trading.Period"}}
    (line,) = converted(realm={"roles": [{"name": "anonymous", "permissions": [permission]}]}).missing
    assert line.endswith("validate: payload validation is not supported; validate payloads in the receiving program")


# ---- duplicate and unusable parts of a universal transport


def universal(**more: Any) -> Conversion:
    """Convert a universal transport with authenticated WebSocket at /ws and the given settings."""
    transport = {"type": "universal", "endpoint": TCP, "websocket": principal("user"), **more}
    realms = [{"name": "realm1", "roles": [{**ANYBODY, "name": "user"}]}]
    router = {"type": "router", "realms": realms, "transports": [transport]}
    return convert({"version": 2, "workers": [router]}, Relocation())


def test_universal_websocket_paths_override_web_paths() -> None:
    below = {"type": "path", "paths": {"info": {"type": "nodeinfo"}}}
    for page in ({"type": "websocket"}, {"type": "static", "directory": "web"}, below):
        made = universal(web={"paths": {"ws": page, "/": {"type": "nodeinfo"}}})
        assert made.missing == made.different == ()
        (listener,) = made.settings["listeners"]
        assert [(path["path"], path["type"]) for path in listener["paths"]] == [("/ws", "websocket"), ("/", "info")]
        assert list(listener["auth"]) == ["ticket", "reasons"]


def test_an_unusable_transport_does_not_count_as_missing() -> None:
    made = universal(rawsocket={})
    assert made.missing == ()
    (line,) = made.different
    assert line.startswith(f'{AT}.rawsocket: is unusable: it has no auth, and no realm has the role "anonymous"')


def test_options_without_an_effect_get_no_note() -> None:
    node = {"version": 2, "controller": {"id": "node1", "options": {"title": "mine"}}}
    endpoint = {**TCP, "tls": {"key": "a.key", "certificate": "a.crt", "dhparam": "dh.pem"}}
    web = {"type": "web", "endpoint": endpoint, "paths": {"ws": {"type": "websocket"}}}
    router = {"type": "router", "realms": [{"name": "realm1", "roles": [ANYBODY]}], "transports": [web]}
    made = convert({**node, "workers": [router]}, Relocation())
    assert made.missing == made.different == ()

    shutdown = {"options": {"shutdown": ["shutdown_on_last_worker_exit"]}}
    made = convert({**node, "controller": shutdown, "workers": [router]}, Relocation())
    assert made.different == ("controller.options.shutdown: is ignored; the node keeps running when its programs exit",)
    for shutdown, told in (("shutdown-manual", 0), ("shutdown-on-last-component-stopped", 1)):
        made = converted(None, {**container(), "options": {"shutdown": shutdown}})
        assert [line.split(":")[0] for line in made.different] == ["workers[1].options.shutdown"] * told


@pytest.mark.parametrize("service", ["publisher", "caller"])
def test_websocket_restrictions_do_not_apply_to_http_bridges(service: str) -> None:
    bridge = {"type": service, "realm": "realm1", "role": "anonymous"}
    options = {"allowed_origins": ["https://a.example.com"], "allow_null_origin": False, "max_message_size": 65536}
    (listener,) = converted({"ws": {"type": "websocket", "options": options}, "post": bridge}).settings["listeners"]
    assert listener["origins"] == ["*"]
    assert "message_bytes_max" not in listener["limits"]
    assert listener["paths"][0]["limits"]["message_bytes_max"] == 65536
    assert [path.get("origins") for path in listener["paths"]] == [["https://a.example.com"], None]

    (listener,) = universal(rawsocket={}, web={"paths": {"post": {**bridge, "role": "user"}}}).settings["listeners"]
    assert listener["origins"] == ["*"]


# ---- nodes that Crossbar's documentation shows


def test_a_node_without_realms_serves_pages_and_admits_no_client() -> None:
    pages = {"/": {"type": "wsgi", "module": "myapp", "object": "app"}, "old": {"type": "redirect", "url": "/new"}}
    for more in ({"ws": {"type": "websocket"}}, principal("trusted"), {}):
        web = {"type": "web", "endpoint": TCP, "paths": {**pages, **more}}
        made = convert({"workers": [{"type": "router", "transports": [web]}]}, Relocation())
        assert made.settings["realms"] == [{"name": "realm1", "roles": []}]
        (listener,) = made.settings["listeners"]
        assert [path["path"] for path in listener["paths"] if path["type"] != "websocket"] == ["/", "/old"]
        assert not listener.get("auth", {}).keys() - {"reasons"}


@pytest.mark.parametrize(
    ("url", "address"),
    [("../foobar", "../foobar"), ("./a?b=1", "./a?b=1"), ("foobar", "./foobar"), ("a/b.html#c", "./a/b.html#c")],
)
def test_relative_redirects_keep_their_target(url: str, address: str) -> None:
    made = converted({"old": {"type": "redirect", "url": url}})
    assert made.missing == made.different == ()
    assert made.settings["listeners"][0]["paths"][-1]["url"] == address


@pytest.mark.parametrize("method", ["anonymous-proxy", "cryptosign-proxy"])
def test_a_transport_only_for_proxy_workers_does_not_count_as_missing(method: str) -> None:
    behind = {"type": "rawsocket", "endpoint": {"type": "unix", "path": "sock"}, "auth": {method: {"type": "static"}}}
    made = converted(None, {"type": "router", "transports": [behind]})
    assert made.missing == ()
    assert [listener["endpoint"] for listener in made.settings["listeners"]] == ["tcp:8080"]


def test_session_statistics_are_listed_as_missing() -> None:
    (line,) = converted(realm={"stats": {"trigger_on_join": True}}).missing
    assert line.startswith("workers[0].realms[0].stats: wamp.session.on_stats is not published")


@pytest.mark.parametrize(("required", "spoken"), [(True, None), (False, "wamp.2.json")])
def test_an_optional_subprotocol_is_converted(required: bool, spoken: str | None) -> None:
    made = converted({"ws": {"type": "websocket", "options": {"require_websocket_subprotocol": required}}})
    assert made.missing == made.different == ()
    assert made.settings["listeners"][0].get("unnamed_subprotocol") == spoken


def test_an_onion_endpoint_gets_advice() -> None:
    port = {"type": "websocket", "endpoint": {"type": "onion", "port": 80, "private_key_file": "service_key"}}
    (line, other) = converted(None, {"type": "router", "transports": [port]}).missing
    assert other.startswith("workers[1].transports[0].endpoint: ") and "HiddenServicePort" in other
    assert line == "workers[1].transports[0]: has nothing usable, and is left out"


@pytest.mark.parametrize("kind", ["flashpolicy", "websocket.testee", "stream.testee"])
def test_flash_and_test_transports_do_not_count_as_missing(kind: str) -> None:
    made = converted(None, {"type": "router", "transports": [{"type": kind, "endpoint": {**TCP, "port": 843}}]})
    assert made.missing == ()
    assert len(made.different) == 1


# ---- keys without effect, and added limits


def socket(**settings: Any) -> dict[str, Any]:
    return {"ws": {"type": "websocket", **settings}}


ASKED: Final = {"type": "dynamic", "authenticator": "com.auth"}
BACKEND: Final = {"endpoint": {**TCP, "host": "127.0.0.1", "tls": {"hostname": "backend"}}}
IGNORED: Final[dict[str, tuple[Any, ...]]] = {
    "ws.serializers": (socket(serializers=["json"]),),
    "paths.ws.serializers": (socket(serializers=["json", "msgpack", "cbor", "ubjson"]),),
    "cryptosign.challenge": (socket(auth={"cryptosign": ASKED}),),
    "cookie.http_strict": (socket(auth={"ticket": ASKED}, cookie={}),),
    "max_frame_size": (socket(options={"max_frame_size": 4096}),),
    "tunnel.options": ({"tunnel": {"type": "websocket-reverseproxy", "backend": CONNECTED, "options": {"a": 1}}},),
    "tls.hostname": ({"tunnel": {"type": "websocket-reverseproxy", "backend": BACKEND}},),
    "transport.serializer": (None, container(serializer="cbor")),
    "restart": (None, {**container(), "options": {"restart": "restart-never"}}),
    "cpu_affinity": (None, {**container(), "options": {"cpu_affinity": [0]}}),
    "expose_shared": (None, {**container(), "options": {"expose_shared": True, "expose_controller": False}}),
    "expose_controller": (None, {**container(), "options": {"expose_controller": True}}),
}


@pytest.mark.parametrize("key", IGNORED)
def test_a_key_that_acts_differently_gets_a_remark(key: str) -> None:
    made = converted(*IGNORED[key])
    assert [f".{key}: " in line for line in made.different] == [True]
    assert made.missing == (), "that would change the exit status of `wampha convert`"


def test_only_a_difference_gets_a_remark() -> None:
    alike = socket(serializers=["cbor", "json", "msgpack"], options={"max_frame_size": 4096, "max_message_size": 4096})
    (line,) = converted(alike, options={"client_timeout": 5}).different
    assert line.startswith(f"{AT}.options.client_timeout: ")


@pytest.mark.parametrize(
    ("is_started", "options", "events", "mebibytes"),
    [
        (True, {}, 20_971, 4),
        (True, {"max_message_size": 4 << 20}, 5242, 1),
        (True, {"max_message_size": 1 << 20}, 1000, 1),
        (False, {}, 1000, 1),
    ],
)
def test_a_long_history_is_answered_as_far_as_it_fits(
    is_started: bool, options: Any, events: int, mebibytes: int
) -> None:
    store = {"event-history": [{"uri": "answers", "limit": 10_000}]}
    paths = socket(options=options, auth={"ticket": ASKED})
    made = converted(paths, realm={"store": store}, variables=Variables({}) if is_started else None)
    limits = made.settings["limits"]
    assert (limits["history_events_answered_max"], limits["history_bytes_answered_max"]) == (events, mebibytes << 20)
    assert "authenticator_timeout_s" in limits
    assert f"at most 32 MiB, and get_events returns at most {events} events or {mebibytes} MiB" in made.different[0]


def test_the_most_histories_fit_into_the_realms_total() -> None:
    made = converted(realm={"store": {"event-history": [{"uri": f"room{each}"} for each in range(32)]}})
    assert made.missing == ()
