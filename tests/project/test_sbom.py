"""The bill of materials lists exactly the locked packages and the bundled libraries."""

from __future__ import annotations

import json
import stat
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from tests.support.locks import LOCKS as LOCK_NAMES
from tests.support.locks import entries
from tests.support.releases import ROOT
from tools.release.__main__ import KNOWN, LOCKS, UNKNOWN, audit, main
from tools.release.sbom import document, locked, write
from wampha import __version__


@pytest.mark.parametrize("name", LOCK_NAMES)
def test_it_lists_exactly_the_locked_packages(name: str) -> None:
    made = document(ROOT / name)
    made["components"] = [each for each in made["components"] if "evidence" not in each]
    listed = {(component["name"], component["version"]) for component in made["components"]}
    assert listed == {(package, version) for package, version, _ in entries(name)}
    assert len(made["components"]) == len(listed)
    purls = {component["bom-ref"] for component in made["components"]}
    assert purls == {f"pkg:pypi/{package}@{version}" for package, version in listed}
    assert all(component["hashes"] for component in made["components"])


def test_it_lists_the_libraries_in_wamphas_own_files() -> None:
    bundled = {each["name"]: each for each in document(LOCKS[0])["components"] if "evidence" in each}
    files = {name: ROOT / each["evidence"]["occurrences"][0]["location"] for name, each in bundled.items()}
    assert set(files.values()) == {file for kind in ("*.wasm", "*.min.js") for file in (ROOT / "wampha").rglob(kind)}
    assert f"(v{bundled['uplot']['version']})" in files["uplot"].read_text()
    script = (ROOT / "examples/plugins/json-schema/build.sh").read_text()
    installed = script.partition("apt-get install")[2].partition("\n")[0].split()
    assert set(installed) - {name.replace("-14", "") for name in bundled} == {"clang", "lld"}


def test_each_hash_of_the_lock_is_in_it() -> None:
    made = document(LOCKS[0])
    hashes = [each["content"] for component in made["components"] for each in component.get("hashes", ())]
    text = LOCKS[0].read_text()
    assert len(hashes) == text.count("--hash=sha256:")
    assert all(content in text for content in hashes)


def test_the_document_lists_dependencies() -> None:
    made = document(LOCKS[0])
    needs = {each["ref"]: each["dependsOn"] for each in made["dependencies"]}
    own = needs[f"pkg:pypi/wampha@{__version__}"]
    assert [ref.partition("@")[0] for ref in own if "/twisted@" in ref or "/autobahn@" in ref] == [
        "pkg:pypi/autobahn",
        "pkg:pypi/twisted",
    ]
    known = {component["bom-ref"] for component in made["components"]}
    assert set(needs) == {*known, f"pkg:pypi/wampha@{__version__}"}
    assert all(ref in known for refs in needs.values() for ref in refs)
    assert all(len(refs) == len(set(refs)) for refs in needs.values()), "which the schema of CycloneDX demands"


def test_it_is_the_same_for_the_same_lock(tmp_path: Path) -> None:
    path = write(LOCKS[0], tmp_path)
    assert json.loads(path.read_text()) == document(LOCKS[0])
    assert document(LOCKS[0])["serialNumber"] != document(LOCKS[1])["serialNumber"]


def test_a_lock_without_hashes_is_refused(tmp_path: Path) -> None:
    lock = tmp_path / "some.lock"
    lock.write_text("twisted==26.10.0\n")
    with pytest.raises(ValueError, match="without an exact version and hashes"):
        locked(lock)


def pretending(folder: Path, status: int, says: str) -> Path:
    """Create a fake pip-audit with this exit status and output."""
    program = folder / "pip-audit"
    program.write_text(f"#!/bin/sh\necho '{says}' >&2\nexit {status}\n")
    program.chmod(stat.S_IRWXU)
    return program


@pytest.mark.parametrize(
    ("status", "says", "result"),
    [
        (0, "No known vulnerabilities found", 0),
        (1, "Found 1 known vulnerability in 1 package", KNOWN),
        (1, "ERROR: could not connect to the service", UNKNOWN),
        (2, "", UNKNOWN),
    ],
)
def test_a_finding_is_distinguished_from_an_unreachable_service(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], status: int, says: str, result: int
) -> None:
    assert audit(pretending(tmp_path, status, says), LOCKS[0]) == result
    assert ("NOT CHECKED" in capsys.readouterr().err) is (result == UNKNOWN)


def test_a_package_that_the_service_does_not_know_counts_as_not_checked(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Like pip-audit, the fake skips that package and succeeds, unless it gets `--strict`."""
    program = pretending(tmp_path, 1, "attrs: Dependency not found on PyPI and could not be audited")
    lenient = '#!/bin/sh\ncase "$*" in *--strict*) ;; *) exit 0 ;; esac\n'
    program.write_text(lenient + program.read_text())
    assert audit(program, LOCKS[0]) == UNKNOWN
    assert "attrs: Dependency not found" in capsys.readouterr().err


@pytest.mark.parametrize(("vulnerable", "result"), [("1.0", KNOWN), ("2.0", KNOWN), ("3.0", 0)])
def test_the_pins_for_all_python_versions_are_audited(tmp_path: Path, vulnerable: str, result: int) -> None:
    """The fake sees only pins without a marker. Like pip-audit, it refuses two versions of one package."""
    lock = tmp_path / "requirements.lock"
    pins = ("attrs==1.0 ; python_full_version < '3'", "attrs==2.0 ; python_full_version >= '4'")
    lock.write_text("".join(f"{pin} \\\n    --hash=sha256:{'0' * 64}\n" for pin in pins))
    program = pretending(tmp_path, 1, "Found 1 known vulnerability in 1 package")
    search = f"""#!/bin/sh
        for file; do :; done
        [ "$(grep -c attrs "$file")" = 1 ] || exit 2
        grep -qx attrs=={vulnerable} "$file" || exit 0
    """
    program.write_text(search + program.read_text())
    assert audit(program, lock) == result


def test_a_missing_pip_audit_counts_as_not_checked(tmp_path: Path) -> None:
    assert audit(tmp_path / "nowhere", LOCKS[0]) == UNKNOWN


ADVISORY = {"id": 1, "title": "made up", "severity": "low", "vulnerable_versions": "*"}


@pytest.mark.javascript
@pytest.mark.parametrize(
    ("status", "advisories", "result", "says"),
    [
        (200, {}, 0, "package-lock.json: no known vulnerabilities"),
        (200, {"ws": [ADVISORY]}, KNOWN, "package-lock.json: known vulnerabilities in ws;"),
        (405, {}, UNKNOWN, "package-lock.json: NOT CHECKED"),
    ],
)
def test_npm_audits_the_javascript_client(tmp_path, monkeypatch, capsys, *, status, advisories, result, says):
    class Registry(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_error(404)

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(advisories).encode())

    with HTTPServer(("127.0.0.1", 0), Registry) as server:
        monkeypatch.setenv("npm_config_registry", f"http://127.0.0.1:{server.server_port}")
        monkeypatch.setenv("npm_config_noproxy", "127.0.0.1")
        monkeypatch.setenv("npm_config_cache", str(tmp_path))
        monkeypatch.setenv("npm_config_offline", "true")  # the audit must ask all the same
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            assert main(["--pip-audit", str(pretending(tmp_path, 0, ""))]) == result
        finally:
            server.shutdown()
    assert says in "".join(capsys.readouterr())


def test_the_command_writes_it_into_dist(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--sbom-only"]) == 0
    assert capsys.readouterr().out == f"wrote dist/wampha-{__version__}.cdx.json\n"
