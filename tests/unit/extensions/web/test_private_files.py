"""A served directory never exposes the node's own files."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path
from typing import Any
from zipfile import ZIP_DEFLATED, ZipFile

import pytest

from tests.support.releases import LAST, ROOT
from tests.support.website import Website
from wampha.config.crossbar.load import examine as examine_crossbar
from wampha.config.load import ConfigFile
from wampha.config.private_files import PrivateFiles
from wampha.ledger.disk.backup_file import NAME as BACKUP_NAME
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.node.twistd_files import process_files

JOINS = {"realm": "realm1", "role": "guest"}
PAGES = ("index.html", "app.js", "users.html", "web/index.html", "web/users.json", "shop/logo.png")


def write(directory: Path, *names: str) -> None:
    for name in names:
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text("")


def configure(directory: Path, served: str = ".", *paths: Any, **settings: Any) -> ConfigFile:
    """Write a configuration that serves a directory."""
    role = {"name": "guest", "permissions": [{"uri": "*", "allow": {"call": True}}]}
    listener = {"endpoint": "tcp:8080", "paths": [{"path": "/", "type": "static", "directory": served}, *paths]}
    settings |= {"realms": [{"name": "realm1", "roles": [role]}], "listeners": [listener]}
    (directory / "config.yaml").write_text(json.dumps(settings))
    return ConfigFile(directory / "config.yaml")


def public(directory: Path, private: PrivateFiles) -> set[str]:
    """Return the files that are served, after checking that the listings show the same."""
    website = Website({"path": "/", "type": "static", "directory": str(directory), "listing": True})
    website.private = private
    names = {str(each.relative_to(directory)) for each in directory.rglob("*") if each.is_file()}
    served = {name for name in names if website.ask(f"/{name}").status == 200}
    for name in names:
        above, _, last = f"/{name}".rpartition("/")
        if f"{above}/index.html"[1:] not in names:
            assert (last in re.findall('href="./([^"]*)"', website.ask(f"{above}/").body.decode())) == (name in served)
    return served


def test_only_pages_are_served_although_the_other_files_appear_later(tmp_path: Path) -> None:
    extra = {"users": "users.json", "more": [{"db": "sqlite:///db/a.db"}, "passwords", "web", "app", "users", "\0"]}
    components = [
        {"name": "a", "create": "logins.create", "procedure": "a.b", "extra": extra, **JOINS},
        {"name": "b", "command": "node server.js --keys=keys.txt", "environment": {"TOKEN_FILE": "token.txt"}},
    ]
    wsgi = {"path": "/w", "type": "wsgi", "file": "site/wsgi.txt"}
    resource = {"path": "/r", "type": "resource", "class": "shop.Shop", "extra": ["prices.csv"]}
    node = {"data_dir": "data", "run_dir": str(tmp_path / "run")}
    private = configure(tmp_path, ".", wsgi, resource, node=node, components=components).read().private
    write(tmp_path, *PAGES, "data/journal", "data/old/x", "run/x", "config.yaml.bak", "users.json", "users.json~")
    write(tmp_path, "logins.py", "__pycache__/logins.cpython-311.pyc", "lib/helper.py", "shop/__init__.py", "passwords")
    write(tmp_path, "db/a.db", "db/a.db-wal", "server.js", "keys.txt", "token.txt", "site/wsgi.txt", "prices.csv")
    for number, target in enumerate(("data/journal", "logins.py", "users.json")):
        os.link(tmp_path / target, tmp_path / f"web/hard{number}.txt")
    for number, target in enumerate(("data/old/x", "lib/helper.py", "passwords")):
        (tmp_path / f"web/soft{number}.txt").symlink_to(tmp_path / target)
    assert public(tmp_path, private) == set(PAGES)


def test_a_variant_of_the_configuration_is_private_beside_it(tmp_path: Path) -> None:
    private = configure(tmp_path, ".").read().private
    others = {"configurator.yaml", "config.app.js", "openapi.yaml", "docs/config.old.yaml"}
    write(tmp_path, "config.old.yaml", "config (1).yaml", "config-prod.yml", *others)
    assert public(tmp_path, private) == others


def test_a_directory_of_pages_keeps_its_own_python_files(tmp_path: Path) -> None:
    write(tmp_path, "www/browser.py", "www/linked.py", "www/pkg/settings.py", "www/pkg/a.css")
    (tmp_path / "backend.py").symlink_to("www/linked.py")
    (tmp_path / "pkg").symlink_to("www/pkg")
    components = [{"name": "a", "class": "backend.A", **JOINS}, {"name": "b", "command": "python -m pkg.main"}]
    private = configure(tmp_path, "www", components=components).read().private
    assert public(tmp_path / "www", private) == {"browser.py", "pkg/a.css"}


@pytest.mark.parametrize("served", [".", "www"])
def test_a_data_dir_around_the_pages_does_not_hide_them(tmp_path: Path, served: str) -> None:
    private = configure(tmp_path, served, node={"data_dir": "."}).read().private
    write(tmp_path, "journal", "journal.new", "journal.damaged", "lock", "a.incarnations", "www/index.html")
    write(tmp_path, "journal.unused-7", "journal.damaged-2", "journal.incomplete", "lineage.json", "restored")
    assert public(tmp_path / served, private) == {os.path.relpath("www/index.html", served)}


def write_other_nodes_data(directory: Path) -> None:
    """Leave the files of a stopped node that the serving node's configuration does not name."""
    data = DataDirectory(directory)
    data.lock()
    data.unlock()
    write(directory, "journal", "voter.json")


def test_another_nodes_data_is_private_although_it_appears_later(tmp_path: Path) -> None:
    write(tmp_path, *PAGES, "dev.data/notes/a.txt")
    website = Website({"path": "/", "type": "static", "directory": str(tmp_path), "listing": True})
    assert website.ask("/dev.data/notes/a.txt").status == 200
    write_other_nodes_data(tmp_path / "dev.data")
    (tmp_path / "web/data").symlink_to("../dev.data")
    (tmp_path / "web/voter.txt").symlink_to("../dev.data/voter.json")
    assert website.ask("/dev.data/journal").status == 404
    website.bench.clock.advance(1)  # until then, the unchanged a.txt stays public
    for path in ("/dev.data", "/dev.data/", "/dev.data/notes/a.txt", "/web/data/journal"):
        assert website.ask(path).status == 404
    assert public(tmp_path, PrivateFiles()) == set(PAGES)


def test_pages_beside_another_nodes_data_are_served(tmp_path: Path) -> None:
    write(tmp_path, *PAGES)
    write_other_nodes_data(tmp_path)
    assert public(tmp_path, PrivateFiles()) == set(PAGES)


def test_pages_may_have_the_names_of_a_nodes_files(tmp_path: Path) -> None:
    pages = {"a/journal", "b/lock", "c/lock/index.html", "c/journal/index.html"}
    write(tmp_path, *pages)
    assert public(tmp_path, PrivateFiles()) == pages


def archived(directory: Path) -> dict[str, Any]:
    """Return the settings of a path that serves a ZIP archive with the directory's files."""
    file = directory.with_suffix(".zip")
    with ZipFile(file, "w", ZIP_DEFLATED) as archive:
        for each in directory.rglob("*"):
            archive.write(each, each.relative_to(directory))
    return {"path": "/", "type": "archive", "archive": str(file), "listing": True}


def test_an_archive_hides_a_nodes_data(tmp_path: Path) -> None:
    write(tmp_path / "www", "app.js", "blog/journal", "dev.data/notes/a.txt")
    write_other_nodes_data(tmp_path / "www")
    write_other_nodes_data(tmp_path / "www/dev.data")
    website = Website(archived(tmp_path / "www"))
    assert re.findall('href="./([^"]*)"', website.ask("/").body.decode()) == ["app.js", "blog/"]
    assert website.ask("/blog/journal").status == 200
    for path in ("/voter.json", "/dev.data/", "/dev.data/journal", "/dev.data/notes/a.txt"):
        assert website.ask(path).status == 404


@pytest.mark.parametrize("is_archive", [False, True])
def test_stored_data_is_private_under_any_name(tmp_path: Path, is_archive: bool) -> None:
    www = tmp_path / "www"
    write(www, "page.txt")
    (www / "page.txt").write_text("wampha journal entries\n")
    (www / "monday").write_bytes(BACKUP_NAME + b"1\n")
    sample = ROOT / f"tests/released/samples/{LAST}-standalone"
    shutil.copy(sample / "journal", www / "copy.html")
    shutil.copy(sample / "status-history", www / "history")
    website = Website(archived(www) if is_archive else {"path": "/", "type": "static", "directory": str(www)})
    statuses = {each.name: website.ask(f"/{each.name}").status for each in www.iterdir()}
    assert statuses == {"page.txt": 200, "monday": 404, "copy.html": 404, "history": 404}


def test_logs_their_rotated_copies_and_the_pid_file_are_private(tmp_path: Path) -> None:
    private = PrivateFiles.named(process_files({"logfile": "a.log", "pidfile": "pid", "rundir": str(tmp_path)}))
    write(tmp_path, "a.log", "a.log.1", "a.log-20260101.gz", "a.2.log", "old/a.log.3.gz", "pid", "pid.html", "b.log")
    assert public(tmp_path, private) == {"pid.html", "b.log"}


def test_a_reload_adds_private_files_and_publishes_none(tmp_path: Path) -> None:
    write(tmp_path, "first.txt", "second.txt", "page.txt")
    file = ConfigFile(tmp_path / "config.yaml")
    for name in ("first.txt", "second.txt"):
        configure(tmp_path, components=[{"name": "a", "command": ["cat", name]}])
        file.read()
    assert public(tmp_path, file.private) == {"page.txt"}


def test_a_crossbar_project_that_serves_its_top_directory_keeps_its_pages(tmp_path: Path) -> None:
    write(tmp_path, *PAGES, "shop/backend.py", "users.json", "node/node.pid", "node/node.log.1")
    component = {"type": "class", "classname": "shop.backend.A", "extra": {"a": "../users.json", "b": ".."}, **JOINS}
    web = {
        "type": "web",
        "endpoint": {"type": "tcp", "port": 80},
        "paths": {"/": {"type": "static", "directory": ".."}},
    }
    router = {"type": "router", "options": {"pythonpath": [".."]}, "transports": [web], "components": [component]}
    router["realms"] = [{"name": "realm1", "roles": [{"name": "guest", "permissions": []}]}]
    (tmp_path / "node/config.json").write_text(json.dumps({"version": 2, "workers": [router]}))
    assert public(tmp_path, examine_crossbar(tmp_path / "node/config.json").private) == set(PAGES)


def test_check_names_the_private_files_in_a_served_directory(tmp_path: Path) -> None:
    write(tmp_path, "www/users.json", "www/backend.py")
    component = {
        "name": "a",
        "command": "python www/backend.py",
        "environment": {"A": "www/users.json", "B": "www/a.b"},
    }
    (warning,) = configure(tmp_path, "www", node={"data_dir": "www/data"}, components=[component]).read().warnings
    assert "directory: warning: contains files of the node: backend.py, data, users.json. " in warning
