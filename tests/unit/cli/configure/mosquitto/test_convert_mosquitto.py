"""`wampha convert mosquitto-config` never grants more than Mosquitto. `make test-bridge` runs a real one."""

from __future__ import annotations

import itertools
import random
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tests.support.mosquitto_acl import NAMES, TOPICS, allows, random_acl
from wampha.cli.configure.convert import convert
from wampha.cli.configure.mosquitto import conversion
from wampha.cli.configure.mosquitto.acl import ROLE_PERMISSIONS_MAX
from wampha.cli.configure.mosquitto.conversion import Conversion
from wampha.config.load import examine
from wampha.config.realms import Role
from wampha.config.rules import role_rules
from wampha.config.yaml_document import FILE_BYTES_MAX
from wampha.errors import ConfigError
from wampha.extensions.mqtt.topics import Naming, name_in_uris

SAMPLE = Path(__file__).parents[4] / "integration/mqtt/mosquitto/sample"
HASH = (SAMPLE / "passwords").read_text().split("\n")[0].partition(":")[2]
OPEN = "listener 1883\nallow_anonymous true\n"
CLOSED = OPEN + "password_file passwords\nacl_file acl\n"
TLS = "listener 8883\ncafile a\ncertfile b\nkeyfile c\n"


def converted(folder: Path, text: str = CLOSED, **files: str) -> Conversion:
    files = {"mosquitto.conf": text, "passwords": "".join(f"{each}:{HASH}\n" for each in NAMES), "acl": "", **files}
    for name, content in files.items():
        (folder / name).write_text(content)
    return Conversion(folder / "mosquitto.conf")


def rights(found: Conversion, user: str | None, client_id: str = "lamp") -> Any:
    """Return a function that tells if this client of the first listener may `read` or `write` a topic."""
    settings: Any = found.settings
    auth = settings["listeners"][0]["auth"]
    name = (auth["ticket"]["principals"][user] if user else auth["anonymous"])["role"]
    section = next(each for each in settings["realms"][0]["roles"] if each["name"] == name)
    role: Any = role_rules(Role.model_validate(section), filtered=True)
    own, actions = role.for_name(user or "random", name_in_uris, client_id), {"read": "subscribe", "write": "publish"}
    return lambda access, topic: own.judge(actions[access], "exact", Naming(False).uri_of(topic))[0]


def compare_with_model(folder: Path, seed: int) -> bool:
    """Return True if a random ACL is converted without a remark."""
    acl = random_acl(random.Random(seed))
    found = converted(folder, acl=acl)
    is_exact = not (found.missing or found.different)
    for user, client_id in zip((*NAMES, "c", None), "acbcc", strict=True):
        ours = rights(found, user, client_id)
        for case in itertools.product(("read", "write"), TOPICS):
            mine, theirs = ours(*case), allows(acl, user, client_id, *case)
            assert mine == theirs or (theirs and not is_exact), (acl, user, client_id, case)
    return is_exact


@pytest.mark.slow
def test_random_acls_never_grant_more_and_grant_the_same_unless_a_line_is_named(tmp_path: Path) -> None:
    assert sum(compare_with_model(tmp_path, seed) for seed in range(20)) >= 5


@pytest.mark.parametrize(
    ("acl", "user", "topic", "allowed"),
    [
        ("topic #", None, "wamp/session/on_join", False),
        ("topic #\npattern deny wamp/x", None, "wamp/x", False),
        ("topic +/+/+", None, "wampha/a/b", False),
        ("topic #", None, "$SYS/a", False),
        ("topic a/*", None, "a/b", False),
        ("topic a/*", None, "a/*", True),
        ("topic a/+", None, "a/b/c", False),
        ("topic a/%c", None, "a/lamp", False),
        ("topic a/{client_id}", None, "a/lamp", False),
        ("topic #\ntopic deny a/{authid}", None, "a/{authid}", False),
        ("topic a/#", "a", "a/b", False),
        ("pattern a/%u", None, "a/random", False),
        ("pattern a/x-%u", "c", "a/x-c", True),
        ("pattern a/x-%c", "c", "a/x-fan", False),
        ("pattern a/#\npattern deny a/x-%c", "c", "a/x-lamp", False),
        ("pattern a/c/d\npattern deny a/%u/#", "c", "a/c/d", False),
        ("topic write +/a/#\ntopic read x/#", None, "x/a/b", True),
    ],
)
def test_reading(tmp_path: Path, acl: str, user: str | None, topic: str, allowed: bool) -> None:
    assert rights(converted(tmp_path, acl=acl), user)("read", topic) is allowed


def test_without_an_acl_only_the_routers_topics_are_denied(tmp_path: Path) -> None:
    may = rights(converted(tmp_path, OPEN), None)
    assert may("write", "a/b") and may("read", "$SYS/a") and not may("read", "wamp/session/on_join")


def test_a_user_name_as_client_id_is_not_the_clients_choice(tmp_path: Path) -> None:
    found = converted(tmp_path, CLOSED + "use_username_as_clientid true", acl="pattern d/%c")
    assert rights(found, "a", "b")("read", "d/a") and not rights(found, "a", "b")("read", "d/b")


@pytest.mark.parametrize(
    ("text", "listeners"),
    [
        ("", {"tcp:1883:interface=127.0.0.1": {"anonymous"}}),
        ("allow_anonymous false\npassword_file passwords", {"tcp:1883:interface=127.0.0.1": {"ticket"}}),
        ("port 1884\npassword_file passwords", {"tcp:1884": {"ticket"}}),
        ("bind_address localhost\nallow_anonymous 1 # yes", {"tcp:1883:interface=127.0.0.1": {"anonymous"}}),
        ("allow_anonymous true\nlistener 1 ::1 # local", {r"tcp6:1:interface=\:\:1": {"anonymous"}}),
        ("allow_anonymous true\nlistener 0 /run/m.sock", {"unix:/run/m.sock:mode=600": {"anonymous"}}),
        (f"{CLOSED}listener 2\nallow_anonymous false", {"tcp:1883": {"ticket"}, "tcp:2": {"ticket"}}),
        (f"per_listener_settings true\n{OPEN}listener 2", {"tcp:1883": {"anonymous"}}),
        (
            "per_listener_settings true\nallow_anonymous true\nlistener 2\npassword_file passwords",
            {"tcp:2": {"ticket"}},
        ),
        (f"{CLOSED}use_username_as_clientid true", {"tcp:1883": {"ticket"}}),
        (f"{OPEN}{TLS}use_identity_as_username true", {"tcp:1883": {"anonymous"}}),
        (f"{TLS}allow_anonymous true\nrequire_certificate true\nuse_identity_as_username true", {"tcp:8883": {"tls"}}),
    ],
)
def test_listeners_and_their_logins(tmp_path: Path, text: str, listeners: dict[str, set[str]]) -> None:
    found: Any = converted(tmp_path, text)
    assert {each["endpoint"]: {*each["auth"]} for each in found.settings["listeners"]} == listeners
    assert found.text("")


@pytest.mark.parametrize("persistence", ["true", "false"])
def test_the_result_uses_the_default_data_directory(tmp_path: Path, persistence: str) -> None:
    conversion = converted(tmp_path, f"{OPEN}persistence {persistence}")
    assert "node" not in conversion.settings and not conversion.missing


def test_an_included_file_does_not_continue_the_listener_before_it(tmp_path: Path) -> None:
    (tmp_path / "more").mkdir()
    text = "per_listener_settings true\nlistener 2\npassword_file /absent/passwords\ninclude_dir more"
    found: Any = converted(tmp_path, text, **{"more/a.conf": "allow_anonymous true", "more/b.conf.old": "listener 3"})
    assert [{*each["auth"]} for each in found.settings["listeners"]] == [{"ticket"}]
    assert "a.conf:1: allow_anonymous is left out" in "".join(found.missing)
    assert "mosquitto.conf:3: this path does not exist here" in "".join(found.different)


@pytest.mark.parametrize(
    "line",
    [
        *("plugin a.so", "auth_plugin a.so", "global_plugin a.so", "mount_point a/", "psk_hint a"),
        *(
            "bind_interface lo",
            "clientid_prefixes a",
            "use_subject_as_username true",
            "socket_domain ipv6",
            "acl_fil a",
        ),
        *("acl_file acl", "allow_anonymous no", "per_listener_settings true", "listener 1:2", "acl_file=acl"),
    ],
)
def test_a_line_that_might_restrict_clients_is_never_left_out(tmp_path: Path, line: str) -> None:
    with pytest.raises(ConfigError, match=r"mosquitto.conf:5: "):
        converted(tmp_path, CLOSED + line)


@pytest.mark.limit("ROLE_PERMISSIONS_MAX")
@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"passwords": "a:s3cret"}, "passwords:1: .*mosquitto_passwd -U"),
        ({"passwords": "\ns3cret"}, "passwords:2: should be USER:HASH"),
        ({"passwords": f"a:{HASH[:-9]}"}, "passwords:1: the hash is damaged"),
        ({"passwords": "a:$2y$10$s3cret"}, "passwords:1: .*unknown kind"),
        ({"passwords": f"a:{HASH}\na:{HASH}"}, "passwords:2: repeats"),
        ({"passwords": f"{'a' * 300}:{HASH}"}, "the result: .*255"),
        ({"acl": "topic Deny a"}, "acl:1: should be"),
        ({"acl": "topic read\ta"}, "acl:1: should be"),
        ({"acl": "topic deny a # why"}, "acl:1: .*comment"),
        ({"acl": "# old Mac\rtopic deny a"}, "acl:1: .*CRLF"),
        ({"acl": "#" * FILE_BYTES_MAX}, "acl: all files together"),
        (
            {"acl": "".join(f"topic {'+/' * n}a/{'+/' * (11 - n)}b\n" for n in range(11))},
            f"over {ROLE_PERMISSIONS_MAX}",
        ),
        ({"acl": "pattern a/%c\n" * (ROLE_PERMISSIONS_MAX + 1)}, f"acl:{ROLE_PERMISSIONS_MAX + 1}: .*rules"),
        ({"mosquitto.conf": "acl_file absent"}, "absent: cannot be read"),
        ({"mosquitto.conf": "listener 1883"}, "no listener admits any client"),
        ({"mosquitto.conf": OPEN + "require_certificate true"}, "needs all of certfile, keyfile, cafile"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_bad_input_gets_its_cause_without_a_password(tmp_path: Path, files: dict[str, str], message: str) -> None:
    with pytest.raises(ConfigError, match=message) as raised:
        converted(tmp_path, **files).text("mosquitto.conf")
    assert "s3cret" not in str(raised.value)


@pytest.mark.limit("PERMISSIONS_MAX")
def test_the_permissions_of_all_roles_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(conversion, "PERMISSIONS_MAX", 2)
    with pytest.raises(ConfigError, match="more than 2 permissions"):
        converted(tmp_path, acl="topic a\nuser a\ntopic a\nuser b\ntopic a")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "cp1252"])
def test_files_from_windows_give_the_same_settings(tmp_path: Path, encoding: str) -> None:
    folder = shutil.copytree(SAMPLE, tmp_path / "sample")
    for path in filter(Path.is_file, folder.rglob("*")):
        path.write_text("# Küche\n" + path.read_text().replace("\n", " \n  "), encoding, newline="\r\n")
    assert Conversion(folder / "mosquitto.conf").settings == Conversion(SAMPLE / "mosquitto.conf").settings


def test_a_file_in_utf_16_is_refused(tmp_path: Path) -> None:
    (tmp_path / "mosquitto.conf").write_text("listener 1883\n", "utf-16")
    with pytest.raises(ConfigError, match="UTF-8"):
        Conversion(tmp_path / "mosquitto.conf")


def test_the_command_writes_a_private_file_and_names_what_it_leaves_out(tmp_path: Path) -> None:
    converted(
        tmp_path,
        CLOSED + "max_qos 1\nconnection up\nremote_password s3cret",
        acl="pattern /a/#\ntopic +/b\ntopic #\ntopic deny $SYS/#",
    )
    target = tmp_path / "config.yaml"
    result = CliRunner().invoke(convert, ["mosquitto-config", str(tmp_path / "mosquitto.conf"), "-o", str(target)])
    assert result.exit_code == 2 and target.stat().st_mode & 0o777 == 0o600
    assert all(f"mosquitto.conf:{number}: " in result.stderr for number in (5, 6))
    assert "s3cret" not in result.output + target.read_text()
    assert examine(target).warnings == ()


def test_each_bridge_gets_one_remark_that_names_uplinks(tmp_path: Path) -> None:
    bridge = "connection {}\naddress hub.example.com:1883\ntopic home/# out 1\ncleansession false\n"
    first, second = converted(tmp_path, OPEN + bridge.format("a") + bridge.format("b")).missing
    assert "mosquitto.conf:3: " in first and "mosquitto.conf:7: " in second
    assert "uplink" in first


def test_a_bridge_without_its_first_line_still_gets_a_remark(tmp_path: Path) -> None:
    (remark,) = converted(tmp_path, OPEN + "address hub.example.com:1883\ntopic # out").missing
    assert "mosquitto.conf:3: " in remark


def fuzz(folder: Path, seed: int) -> None:
    rng, files = (
        random.Random(seed),
        {"mosquitto.conf": CLOSED, "passwords": f"a:{HASH}", "acl": "pattern a/%u/#\nuser a\ntopic deny b/+"},
    )
    words = [
        *" \t\n\r\0/+#$%:.*\\\u2028é",
        "%c",
        "%u",
        "{authid}",
        "wamp",
        "listener ",
        "port ",
        "include_dir ",
        "x" * 5000,
    ]
    for name in rng.choices([*files], k=2):
        start = rng.randrange(len(files[name]) + 1)
        files[name] = (
            files[name][:start]
            + "".join(rng.choices(words, k=rng.randint(0, 2)))
            + files[name][start + rng.choice((0, 1, 9)) :]
        )
    with suppress(ConfigError):
        converted(folder, **files).text("a")


@pytest.mark.slow
def test_damaged_files_give_settings_or_an_error_message(tmp_path: Path) -> None:
    for seed in range(200):
        fuzz(tmp_path, seed)


def test_a_revocation_list_is_carried_over(tmp_path: Path) -> None:
    settings: Any = converted(tmp_path, TLS + "allow_anonymous true\nrequire_certificate true\ncrlfile gone").settings
    assert Path(settings["listeners"][0]["tls"]["crl"]).name == "gone"


@pytest.mark.parametrize(
    ("line", "key", "value"),
    [
        ("", "session_expiry_max_s", 2**32 - 1),
        ("persistent_client_expiration 14d", "session_expiry_max_s", 14 * 86_400),
        ("persistent_client_expiration 2m # months", "session_expiry_max_s", 60 * 86_400),
        ("persistent_client_expiration 999y", "session_expiry_max_s", 2**32 - 1),
        ("max_inflight_messages 1", "in_flight_max", 1),
        ("max_inflight_messages 5\nmax_inflight_messages 200", "in_flight_max", 200),
        ("max_inflight_messages 0", "in_flight_max", 4096),
        ("max_inflight_messages -1", "in_flight_max", 4096),
        ("queue_qos0_messages false", "durable_sessions", True),
        ("", "groups_across_roles", True),
    ],
)
def test_every_listener_gets_the_settings_of_queues(tmp_path: Path, line: str, key: str, value: int) -> None:
    found: Any = converted(tmp_path, f"{OPEN}listener 2\n{line}")
    assert [each["mqtt"][key] for each in found.settings["listeners"]] == [value, value]
    assert found.text("") and not found.missing and not found.different


@pytest.mark.parametrize(
    ("line", "status"),
    [
        ("queue_qos0_messages true", 2),
        ("upgrade_outgoing_qos 1", 2),
        ("use_username_as_clientid true", 2),
        ("persistent_client_expiration 14", 2),
        ("max_queued_messages 0", 2),
        ("max_queued_messages 100000", 2),
        ("max_queued_bytes 20000000", 2),
        ("max_queued_messages 1000", 0),
        ("max_queued_bytes 0", 0),
    ],
)
def test_the_status_says_if_clients_may_lose_messages_without_a_line(tmp_path: Path, line: str, status: int) -> None:
    converted(tmp_path, CLOSED + line)
    result = CliRunner().invoke(convert, ["mosquitto-config", str(tmp_path / "mosquitto.conf")])
    assert result.exit_code == status and "mosquitto.conf:5: " in result.stderr


@pytest.mark.parametrize("topic", ["a/*/#", "a/*/+/b", "a/>", "{a}/b", "a/$HOME/#", "$HOME"])
def test_a_denied_topic_that_looks_like_a_slip_gives_a_file_that_starts(tmp_path: Path, topic: str) -> None:
    converted(tmp_path, acl=f"topic #\ntopic $HOME/#\ntopic deny {topic}")
    result = CliRunner().invoke(convert, ["mosquitto-config", str(tmp_path / "mosquitto.conf")])
    (tmp_path / "config.yaml").write_text(result.stdout)
    assert examine(tmp_path / "config.yaml").settings.realms
