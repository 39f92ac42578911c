"""Loading a node directory gives the same settings in any format, or a clear error message."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest
from click.testing import CliRunner

from wampha.cli import main
from wampha.config.crossbar.file import find, node_directory
from wampha.config.crossbar.load import examine
from wampha.config.load import Loaded
from wampha.config.load import examine as examine_ours
from wampha.errors import ConfigError

ROLE: Final = {"name": "anonymous", "permissions": [{"uri": "*", "allow": {"call": True}}]}
PORT: Final = {"type": "tcp", "port": 8080}


def node(endpoint: Any = PORT, version: Any = 2, auth: Any = None) -> dict[str, Any]:
    transport = {"type": "websocket", "endpoint": endpoint, **({"auth": auth} if auth else {})}
    worker = {"type": "router", "realms": [{"name": "realm1", "roles": [ROLE]}], "transports": [transport]}
    return {"version": version, "workers": [worker]}


def started(folder: Path, text: str | bytes, **environment: str) -> Loaded:
    file = folder / "config.json"
    file.write_bytes(text if isinstance(text, bytes) else text.encode())
    return examine(file, environment=environment)


@pytest.mark.parametrize(
    "text",
    [
        json.dumps(node(), indent="\t"),
        b"\xef\xbb\xbf" + json.dumps(node()).encode(),
        json.dumps(node()).encode("utf-16"),
        json.dumps(node(version=1)),
        json.dumps({"workers": node()["workers"]}),
    ],
    ids=["tabs", "byte-order mark", "UTF-16", "version 1", "no version"],
)
def test_a_file_means_the_same_however_it_is_written(tmp_path: Path, text: str | bytes) -> None:
    settings = started(tmp_path, text).settings
    assert [listener.endpoint for listener in settings.listeners] == ["tcp:8080"]
    assert settings.monitoring is None  # as with Crossbar, nothing else is opened


@pytest.mark.parametrize(("store", "persists"), [(None, False), ("memory", False), ("database", True)])
def test_a_node_persists_only_with_a_persistent_store(tmp_path: Path, store: str | None, persists: bool) -> None:
    data = node()
    if store:
        data["workers"][0]["realms"][0]["store"] = {"type": store, "event-history": [{"uri": "com.a"}]}
    settings = started(tmp_path, json.dumps(data)).settings
    assert settings.node.data_dir == (str(tmp_path / "wampha-data") if persists else None)
    assert settings.limits.acknowledge_on_disk is persists
    assert (settings.realms[0].call_queue_max == 0) is (store is None)


def test_a_read_only_node_with_a_persistent_store_never_falls_back_to_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    data = node()
    data["workers"][0]["realms"][0]["store"] = {"type": "database", "event-history": [{"uri": "com.a"}]}
    monkeypatch.setattr("os.access", lambda *_, **__: False)
    assert started(tmp_path, json.dumps(data)).settings.node.data_dir == str(tmp_path / "wampha-data")


def test_slow_clients_get_time_for_their_handshake_and_login(tmp_path: Path) -> None:
    data = node()
    data["workers"][0]["transports"][0]["options"] = {"open_handshake_timeout": 0}
    settings = started(tmp_path, json.dumps(data)).settings
    assert (settings.limits.opening_timeout_s, settings.limits.hello_timeout_s) == (30, 70)


def test_a_comment_in_json_is_refused_with_its_place(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"config\.json:2:1: this is not JSON"):
        started(tmp_path, json.dumps(node()) + "\n// the end")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (json.dumps(node(version=3)), "version: is 3; the supported versions are 1 and 2"),
        ('{"workers":\n [}', "config.json:2:3: this is not JSON: expecting value"),
        ("{}", "not a Crossbar node configuration"),
        (json.dumps(node({"type": "tcp", "port": "$PORT"})), "endpoint.port: the environment variable PORT is not set"),
        (json.dumps(node({"type": "tcp", "port": "$WORD"})), 'holds "word", which is not a port number'),
        (json.dumps(node({"type": "tcp", "port": 8080, "tls": {"key": "a", "certificate": "b"}})), "b cannot be read"),
    ],
)
def test_a_file_that_cannot_be_used_says_why(tmp_path: Path, text: str, words: str) -> None:
    with pytest.raises(ConfigError, match=r"config\.json") as caught:
        started(tmp_path, text, WORD="word")
    assert words in str(caught.value)


def test_variables_are_read_where_crossbar_reads_them(tmp_path: Path) -> None:
    def endpoint(value: Any, **environment: str) -> str:
        return started(tmp_path, json.dumps(node(value)), **environment).settings.listeners[0].endpoint

    assert (
        endpoint({"type": "tcp", "port": "$PORT", "interface": "127.0.0.1"}, PORT="5000")
        == "tcp:5000:interface=127.0.0.1"
    )
    assert endpoint({"type": "unix", "path": "$RUN/a/${NAME}.sock"}, RUN="/run", NAME="b") == "unix:/run/a/b.sock"
    assert endpoint({"type": "unix", "path": "../$NONE.sock"}) == f"unix:{tmp_path.parent}/$NONE.sock"

    people = {"a": "${SECRET}", "b": "$ecret+", "c": "${NONE}"}
    principals = {name: {"ticket": ticket, "role": "anonymous"} for name, ticket in people.items()}
    data = json.dumps(node(auth={"ticket": {"type": "static", "principals": principals}}))
    loaded = started(tmp_path, data, SECRET="geheim")
    tickets = loaded.settings.listeners[0].auth.ticket.principals  # type: ignore[union-attr]
    assert {name: principal.ticket for name, principal in tickets.items()} == {"a": "geheim", "b": "$ecret+"}
    (line,) = (line for line in loaded.warnings if "principals.c" in line)
    assert "c.ticket: the environment variable NONE is not set; this principal is left out" in line


def test_the_converted_file_reads_the_same_variables(tmp_path: Path) -> None:
    source, target = tmp_path / "config.json", tmp_path / "ours.yaml"
    source.write_text(json.dumps(node({"type": "tcp", "port": "$PORT", "interface": "127.0.0.1"})))
    done = CliRunner().invoke(main, ["convert", "crossbar-config", str(source), "-o", str(target)])
    (hint,) = done.output.splitlines()
    assert done.exit_code == 0 and hint.startswith("hint: ")
    assert examine_ours(target, {"PORT": "5000"}).settings.listeners[0].endpoint == "tcp:5000:interface=127.0.0.1"
    with pytest.raises(ConfigError, match=r"listeners\[0\].endpoint: the environment variable PORT is not set"):
        examine_ours(target, {})


def test_commands_explain_how_to_use_a_crossbar_file(tmp_path: Path) -> None:
    for text in (json.dumps(node()), json.dumps(node(), indent="\t")):
        (tmp_path / "config.json").write_text(text)
        with pytest.raises(ConfigError, match=f"wampha start --cbdir {tmp_path}, or"):
            examine_ours(tmp_path / "config.json")
    done = CliRunner().invoke(main, ["check", "-c", str(tmp_path / "config.json")])
    assert done.exit_code == 0 and "OK, standalone node wampha; realms: realm1; listeners: tcp:8080" in done.output


def test_check_and_start_report_a_missing_comma_alike(tmp_path: Path) -> None:
    file = tmp_path / "config.json"
    file.write_text('{\n  "version": 2\n  "workers": []\n}')
    done = CliRunner().invoke(main, ["check", str(file)])
    assert done.exit_code != 0 and "config.json:3:3: this is not JSON: expecting ',' delimiter" in done.output


def test_the_node_directory_is_found_as_crossbar_finds_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("CROSSBAR_DIR", raising=False)
    assert node_directory(None) == tmp_path
    (tmp_path / ".crossbar").mkdir()
    assert node_directory(None) == tmp_path / ".crossbar"
    monkeypatch.setenv("CROSSBAR_DIR", "elsewhere")
    assert node_directory(None) == tmp_path / "elsewhere"
    assert node_directory(".crossbar") == tmp_path / ".crossbar"

    with pytest.raises(ConfigError, match="elsewhere: there is no such directory"):
        find(tmp_path / "elsewhere")
    with pytest.raises(ConfigError, match=r"has neither config.yaml nor config.json; .* or try `wampha run`"):
        find(tmp_path)
    (tmp_path / ".crossbar" / "config.json").write_text("{}")
    assert find(tmp_path) == find(tmp_path / ".crossbar") == tmp_path / ".crossbar" / "config.json"
    (tmp_path / ".crossbar" / "config.yaml").write_text("{}")
    assert find(tmp_path / ".crossbar").name == "config.yaml"
    with pytest.raises(ConfigError, match=r"mine\.json: there is no such file"):
        find(tmp_path / ".crossbar", "mine.json")
    assert node_directory(".crossbar/config.json") == tmp_path / ".crossbar"


def test_warnings_name_the_path_in_the_crossbar_file(tmp_path: Path) -> None:
    data = node()
    (router,) = data["workers"]
    router["realms"].append({"name": "realm2", "roles": [ROLE, {"name": "idle", "permissions": []}]})
    paths = {
        "/": {"type": "static", "directory": "../web"},
        "app": {"type": "path", "paths": {"api": {"type": "resource", "classname": "nowhere.Api"}}},
        "ws": {"type": "websocket"},
    }
    router["transports"] = [{"type": "web", "endpoint": PORT, "paths": paths}]
    router["options"] = {"pythonpath": ["../none"]}
    router["components"] = [{"type": "class", "classname": "nowhere.App", "realm": "realm1"}]
    data["workers"].append({"type": "guest", "executable": "true", "options": {"workdir": "../none"}})
    lines = started(tmp_path, json.dumps(data)).warnings
    assert sorted(line.removeprefix(f"{tmp_path / 'config.json'}: ").partition(": ")[0] for line in lines) == [
        "workers[0].components[0].classname",
        "workers[0].options.pythonpath",  # reported once for the whole worker
        "workers[0].realms[1].roles[1]",
        "workers[0].transports[0].paths./.directory",
        "workers[0].transports[0].paths.app.paths.api.classname",
        "workers[1].options.workdir",
    ]


def test_check_finds_a_file_in_the_node_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # `crossbar check --config NAME` looks nowhere else, as `start` does
    monkeypatch.chdir(tmp_path)
    (tmp_path / ".crossbar").mkdir()
    (tmp_path / ".crossbar" / "lab.json").write_text(json.dumps(node()))
    done = CliRunner().invoke(main, ["check", "--config", "lab.json"])
    assert done.exit_code == 0, done.output
    assert ".crossbar/lab.json: OK" in done.output
    done = CliRunner().invoke(main, ["check", "--config", "other.json"])
    assert done.output.startswith("other.json: cannot be read")


def test_check_without_a_file_takes_the_one_that_start_takes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("CROSSBAR_DIR", raising=False)
    done = CliRunner().invoke(main, ["check"])
    assert done.exit_code == 2 and "name the configuration file" in done.output

    (tmp_path / ".crossbar").mkdir()
    (tmp_path / ".crossbar" / "config.json").write_text(json.dumps(node()))
    done = CliRunner().invoke(main, ["check"])
    assert done.exit_code == 0 and f"{tmp_path}/.crossbar/config.json: OK" in done.output


def test_an_ignored_second_file_gets_a_remark(tmp_path: Path) -> None:
    def remarks(beside: Any) -> tuple[str, ...]:
        (tmp_path / "config.json").write_text(json.dumps(beside))
        return examine(tmp_path / "config.yaml", environment={}).remarks[:-1]  # without the retention limits

    (tmp_path / "config.yaml").write_text(json.dumps(node()))
    (line,) = remarks(node(auth={"anonymous": {"type": "static", "role": "guest"}}))
    assert line == f"{tmp_path}/config.yaml: takes precedence over config.json, which also exists and is ignored"
    assert remarks(node()) == remarks({"name": "something else"}) == ()
    (tmp_path / "config.json").write_text(f"// a former version\n{json.dumps(node())}")
    assert line in examine(tmp_path / "config.yaml", environment={}).remarks
    assert started(tmp_path, json.dumps(node(version=1))).remarks[:-1] == ()


def test_remarks_name_the_limits_that_crossbar_lacks(tmp_path: Path) -> None:
    ticket = {"type": "static", "principals": {"joe": {"ticket": "a long secret", "role": "anonymous"}}}
    *_, retention, logins = started(tmp_path, json.dumps(node(auth={"ticket": ticket}))).remarks
    assert "stores no event above 15 MiB" in retention
    assert "failed logins are limited" in logins


def test_yaml_means_what_it_means_to_crossbar(tmp_path: Path) -> None:
    """Merge keys work, and the last of duplicate keys wins."""
    (tmp_path / "config.yaml").write_text(
        """version: 2
workers:
- type: router
  realms:
  - name: realm1
    roles:
    - name: anonymous
      permissions: [{uri: com.a, allow: &all {call: true, publish: true}}]
      permissions: [{uri: com.b, allow: {<<: *all, publish: false}}]
  transports: [{type: websocket, endpoint: {type: tcp, port: 8080}}]
"""
    )
    ((permission,),) = (role.permissions for role in examine(tmp_path / "config.yaml").settings.realms[0].roles)
    assert (permission.uri, permission.allow.call, permission.allow.publish) == ("com.b", True, False)
    done = CliRunner().invoke(main, ["check", str(tmp_path / "config.yaml")])
    assert done.exit_code == 0, done.output


def test_check_reports_unreadable_values_in_a_crossbar_file(tmp_path: Path) -> None:
    (tmp_path / "config.yaml").write_text("version: 2\nworkers: [{type: router, realms: [{name: !vault x}]}]\n")
    done = CliRunner().invoke(main, ["check", str(tmp_path / "config.yaml")])
    assert done.exit_code == 1
    assert "config.yaml:2:42: workers[0].realms[0].name: has the tag !vault" in done.output


def test_classes_are_found_in_the_application_directory(tmp_path: Path) -> None:
    """Crossbar's workers also find modules in the directory where `crossbar start` ran, without any setting."""
    folder = tmp_path / ".crossbar"
    folder.mkdir()
    (tmp_path / "backend.py").write_text("class Backend: ...")
    data = node()
    (router,) = data["workers"]
    router["components"] = [{"type": "class", "classname": "backend.Backend", "realm": "realm1"}]
    router["transports"] = [
        {"type": "web", "endpoint": PORT, "paths": {"/": {"type": "wsgi", "module": "backend", "object": "Backend"}}}
    ]
    for options, found in (({}, [tmp_path]), ({"pythonpath": ["..", "."]}, [tmp_path, folder])):
        router["options"] = options
        loaded = started(folder, json.dumps(data))
        (component,), (listener,) = loaded.settings.components, loaded.settings.listeners
        for program in (component, listener.paths[0]):
            assert program.python_path == tuple(map(str, found))  # type: ignore[union-attr]
        assert not loaded.warnings
    (tmp_path / "backend.py").unlink()
    warnings = started(folder, json.dumps(data)).warnings
    assert len(warnings) == 2 and all("; add its directory to pythonpath" in each for each in warnings)


def test_a_missing_crossbar_class_is_reported_once(tmp_path: Path) -> None:
    data = node()
    adapter = "crossbar.adapter.postgres.PostgreSQLCallee"
    data["workers"][0]["components"] = [{"type": "class", "classname": adapter, "realm": "realm1"}]
    (line,) = started(tmp_path, json.dumps(data)).warnings
    assert f"{adapter} is a part of Crossbar.io" in line
