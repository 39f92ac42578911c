"""Validation of `listeners[].paths` for each path type."""

from __future__ import annotations

import hashlib
import re
from contextlib import nullcontext
from pathlib import Path
from zipfile import ZIP_LZMA, ZIP_STORED, ZipFile

import pytest

from wampha.config.listeners import ListenerSettings
from wampha.config.load import examine, load
from wampha.errors import ConfigError

MANUAL = Path(__file__).parents[3] / "docs" / "build" / "hosting.md"
FILE = """\
realms: [{{name: realm1, roles: [{{name: guest, permissions: [{{uri: '*', allow: {{call: true}}}}]}}]}}]
listeners:
  - endpoint: tcp:8080:interface=127.0.0.1
    auth: {{anonymous: {{role: guest}}}}
    paths: [{}]
"""


def listener(folder: Path, *paths: str) -> ListenerSettings:
    file = folder / "config.yaml"
    file.write_text(FILE.format(", ".join(paths)))
    return load(file, {}).listeners[0]


def problems(folder: Path, *paths: str) -> list[str]:
    with pytest.raises(ConfigError) as raised:
        listener(folder, *paths)
    return [problem.partition(": ")[2].removeprefix("listeners[0].paths") for problem in raised.value.problems]


def test_each_path_has_a_section_of_its_type(tmp_path: Path) -> None:
    found = listener(
        tmp_path, "{path: /, type: static, directory: www}", "{path: a/b/, type: json, value: {c: [1, null]}}"
    )
    assert [(section.path, section.type) for section in found.paths] == [("/", "static"), ("/a/b", "json")]
    assert found.paths[0].directory == str(tmp_path / "www")
    assert found.paths[1].value == {"c": (1, None)}


@pytest.mark.parametrize(
    ("wrong", "problem"),
    [
        ("{path: /a, type: jsn, value: 1}", '[0]: has the type "jsn". Did you mean "json"?'),
        ("{path: /a, value: 1}", "[0]: has no type; add one, as in: type: static"),
        ("{path: /a, type: json}", "[0].value: is missing"),
        ("{path: /a, type: static, direcory: x}", '[0].direcory: unknown key. Did you mean "directory"?'),
        ("{path: /a, type: static, directory: 7}", '[0].directory: should be a string, but YAML reads a number here; '
         "write it in quotes"),
        ("{path: /a, type: archive, archive: x, sha256: [abc]}", "[0].sha256[0]: should be 64 hexadecimal digits, as "
         "sha256sum prints them"),
        ("{path: /a, type: archive, archive: x, origin: 'ftp://a/b'}", "[0].origin: should be a URL such as "
         "https://example.com/app.zip, without spaces or a password"),
        ("{path: '/a?b', type: json, value: 1}", "[0].path: should be a path as in /files/public, without '?'"),
        ("{path: /a/../b, type: json, value: 1}", "[0].path: should be a path as in /files/public, without empty "
         "segments, . or .."),
    ],
)  # fmt: skip
def test_a_path_mistake_is_reported_at_its_position(tmp_path: Path, wrong: str, problem: str) -> None:
    assert problems(tmp_path, wrong) == [problem]


def test_duplicate_paths_are_rejected_in_any_spelling(tmp_path: Path) -> None:
    one = "{path: /ws, type: json, value: 1}"
    assert problems(tmp_path, one, one) == ['[1].path: "/ws" is given twice']
    assert problems(tmp_path, one, one.replace("/ws", "ws/")) == ['[1].path: "ws/" is given twice, first as "/ws"']


def test_a_missing_directory_or_one_with_node_files_gets_a_warning(tmp_path: Path) -> None:
    (tmp_path / "www").mkdir()
    paths = [f"{{path: /{at}, type: static, directory: {name}}}" for at, name in enumerate(("www", "gone", "."))]
    listener(tmp_path, *paths)
    told = [warning.partition("paths")[2] for warning in examine(tmp_path / "config.yaml", {}).warnings]
    assert [warning[:25] for warning in told] == ["[1].directory: warning: t", "[2].directory: warning: c"]


def test_an_inaccessible_directory_gets_a_warning(tmp_path: Path) -> None:
    listener(
        tmp_path, f"{{path: /, type: static, directory: {'x' * 300}}}"
    )  # the system rejects this name, like an inaccessible directory
    (told,) = examine(tmp_path / "config.yaml", {}).warnings
    assert "does not exist; requests get HTTP 404" in told


def test_an_unusable_archive_gets_a_warning(tmp_path: Path) -> None:
    for name in ("good", "odd"):
        with ZipFile(tmp_path / f"{name}.zip", "w", ZIP_LZMA if name == "odd" else ZIP_STORED) as archive:
            archive.writestr("app-1/index.html", "home")
    (tmp_path / "bad.zip").write_text("<html>")
    given = (
        *("good.zip}", "good.zip, folder: app-1}", "good.zip, folder: app-2}", f"good.zip, sha256: [{'f' * 64}]}}"),
        *("bad.zip}", "odd.zip}", "gone.zip}", "'.'}", "gone.zip, origin: 'https://example.com/a.zip'}"),
    )
    listener(tmp_path, *(f"{{path: /{at}, type: archive, archive: {each}" for at, each in enumerate(given)))
    told = [warning.partition("paths")[2] for warning in examine(tmp_path / "config.yaml", {}).warnings]
    assert [line.replace(f"{tmp_path}/", "").partition("; ")[0].replace("warning: ", "") for line in told] == [
        '[2].folder: good.zip has no files in "app-2"',
        f"[3].sha256: good.zip has an unexpected SHA-256: {sha256(tmp_path / 'good.zip')}",
        "[4].archive: bad.zip is not a readable ZIP archive: File is not a zip file",
        "[5].archive: odd.zip has files that are encrypted or compressed with a method other than Deflate, so "
        "requests for them get 404: app-1/index.html",
        "[6].archive: gone.zip does not exist",
        f"[7].archive: {tmp_path} is not a regular file",
        "[8].archive: gone.zip does not exist",
    ]
    assert told[-1].endswith("; the node downloads it from https://example.com/a.zip at startup")


def sha256(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def test_auth_is_checked_for_each_path(tmp_path: Path) -> None:
    own = "{path: /a, type: websocket, auth: {anonymous: {role: gest}}}"
    assert problems(tmp_path, own) == ['[0].auth.anonymous.role: no realm has a role "gest". Did you mean "guest"?']
    large = "{path: /a, type: websocket, limits: {message_bytes_max: 2000000}}"
    assert listener(tmp_path, large).paths[0].limits.message_bytes_max == 2_000_000
    file = tmp_path / "config.yaml"
    file.write_text(file.read_text() + "limits: {message_bytes_max: 1000000}\n")
    with pytest.raises(ConfigError, match=r"paths\[0\].limits.message_bytes_max: should be at most .* \(1000000\)"):
        load(file, {})


def test_a_listener_with_only_web_paths_needs_no_auth(tmp_path: Path) -> None:
    file = tmp_path / "config.yaml"
    page = FILE.format("{path: /a, type: json, value: 1}").replace("    auth: {anonymous: {role: guest}}\n", "")
    file.write_text(page)
    assert load(file, {}).listeners[0].websocket_paths == ()
    file.write_text(page.replace("type: json, value: 1", "type: websocket"))
    with pytest.raises(ConfigError, match=r"paths\[0\]: has no authentication method"):
        load(file, {})


REALM = """
realms:
  - name: realm1
    roles: [{name: guest, permissions: [{uri: 'com.*', allow: {call: true}}]}]
"""


@pytest.mark.parametrize("example", re.findall(r"(?s)## Serve pages.*?```yaml\n(.*?)```", MANUAL.read_text()))
def test_the_examples_of_the_manual_can_be_used(tmp_path: Path, example: str) -> None:
    (tmp_path / "www").mkdir()
    for name, content in (("app.zip", "index.html"), ("autobahn.zip", "autobahn-js-browser-20.9.2/autobahn.min.js")):
        with ZipFile(tmp_path / name, "w") as archive:
            archive.writestr(content, "")
    file = tmp_path / "config.yaml"
    file.write_text(re.sub("sha256: .*", "", example) + REALM)
    assert examine(file, {}).warnings == ()
    assert load(file, {}).listeners[0].websocket_paths in (("/ws",), ("/ws", "/public"))


@pytest.mark.parametrize(
    ("role", "secret", "is_refused"), [("admin", "s", True), ("admin", "other", False), ("guest", "s", False)]
)
def test_one_bridge_secret_for_two_roles_is_refused(tmp_path: Path, role: str, secret: str, is_refused: bool) -> None:
    paths = "{path: /a, type: caller, realm: realm1, role: guest, key: k, secret: s}, "
    paths += f"{{path: /b, type: caller, realm: realm1, role: {role}, key: k, secret: {secret}}}"
    file = tmp_path / "config.yaml"
    file.write_text(FILE.format(paths).replace("roles: [", "roles: [{name: admin, authorizer: com.authorize}, "))
    refusal = pytest.raises(ConfigError, match=r"paths\[1\].secret: is also the secret of /a")
    with refusal if is_refused else nullcontext():
        examine(file, {})
