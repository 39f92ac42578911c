"""A file with a new path never starts a node empty in silence."""

from __future__ import annotations

import errno
import json
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.support.disk_errors import failing_stat
from tests.support.machine import Machine, listener, pretended_machine
from tests.unit.ledger.backups import backup_of, filled
from tests.unit.ledger.storing import Process, move_as_former_release
from wampha.cli import main
from wampha.cli.operate.admin import socket_path
from wampha.config.load import examine
from wampha.errors import ConfigError
from wampha.node.default_data_dir import check_default_data_dir, claim_default_directories


@pytest.fixture
def machine(monkeypatch: pytest.MonkeyPatch) -> Iterator[Machine]:
    with pretended_machine(monkeypatch) as pretended:
        yield pretended


def start(file: Path) -> Path:
    """Do what a starting node does, and return its data directory."""
    loaded = examine(file)
    check_default_data_dir(loaded)
    claim_default_directories(loaded)
    return Path(loaded.settings.node.data_dir)


def with_data(file: Path) -> Path:
    directory = start(file)
    filled(directory)
    return directory


def offered(file: Path) -> list[Path]:
    """Return the directories in the refusal's lines."""
    with pytest.raises(ConfigError) as refused:
        start(file)
    return [Path(json.loads(each)) for each in re.findall(r'^  data_dir: (".*")  #', str(refused.value), re.MULTILINE)]


def test_the_data_outlasts_a_replaced_directory_and_follows_a_moved_one(machine: Machine) -> None:
    store = with_data(machine.file())
    assert (machine.root / "app/c.data").readlink() == store
    assert store.stat().st_mode & 0o777 == 0o700
    shutil.rmtree(machine.root / "app")
    assert start(machine.file()) == store
    (machine.root / "app").rename(machine.root / "live")
    assert start(machine.root / "live/c.yaml") == store


@pytest.mark.parametrize("name", ["c.yaml", ".c[1].yaml", "größe.yaml"])
def test_a_new_path_is_refused_with_both_lines_and_each_works(machine: Machine, name: str) -> None:
    store = with_data(machine.file(f"spring/{name}"))
    shutil.rmtree(machine.root / "spring")
    file = machine.file(f"autumn/{name}")
    before = sorted(machine.root.rglob("*"))
    former, empty = offered(file)
    assert former == store and empty.parent == machine.state and empty != store
    assert sorted(machine.root.rglob("*")) == before
    for directory in (empty, former):
        assert start(machine.file(f"autumn/{name}", node={"data_dir": str(directory)})) == directory


@pytest.mark.parametrize("path", ["app/wampha.yaml", "app/deploy/router.yaml"])
def test_a_renamed_file_is_refused_with_both_lines(machine: Machine, path: str) -> None:
    former = machine.file()
    store = with_data(former)
    former.unlink()
    assert offered(machine.file(path))[0] == store
    assert start(machine.file(path, listeners=[listener("tcp:9000")])) != store


def test_a_moved_file_with_new_ports_is_refused_with_both_lines(machine: Machine) -> None:
    former = machine.file()
    store = with_data(former)
    former.unlink()
    assert offered(machine.file("app/deploy/c.yaml", listeners=[listener("tcp:9000")]))[0] == store


def test_a_file_that_goes_later_stops_no_restart(machine: Machine) -> None:
    blog = machine.file("blog/c.yaml", listeners=[listener("tcp:9000")])
    own = start(blog)
    os.utime(own.with_suffix(".origin"), (0, 1))
    shop = machine.file()
    with_data(shop)
    shop.unlink()
    assert start(blog) == own


def test_a_deleted_project_stops_no_new_one_with_other_ports(machine: Machine) -> None:
    store = with_data(machine.file())
    shutil.rmtree(machine.root / "app")
    assert start(machine.file("blog/c.yaml", listeners=[listener("tcp:9000")])) != store


@pytest.mark.parametrize("path", ["app/c.yaml", "etc/c.yaml"])
@pytest.mark.parametrize("former", [{}, {"data_dir": "old"}, {"data_dir": "old", "run_dir": None}])
def test_a_changed_data_dir_is_refused_until_the_data_has_moved(
    machine: Machine, path: str, former: dict[str, str | None]
) -> None:
    store = with_data(machine.file(path, node={"run_dir": "run", **former}))
    file = machine.file(path, node={"run_dir": "run", "data_dir": "new"})
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(file)
    store.rename(file.with_name("new"))
    assert start(file) == file.with_name("new")


def test_a_relative_data_dir_behind_a_switched_link_is_refused(machine: Machine) -> None:
    for release in "12":
        machine.file(f"{release}/c.yaml", node={"data_dir": "data"})
    current = machine.root / "current"
    current.symlink_to("1")
    with_data(current / "c.yaml")
    current.unlink()
    current.symlink_to("2")
    with pytest.raises(ConfigError, match=f"former directory {machine.root}/1/data has some"):
        start(current / "c.yaml")


def test_nodes_that_share_a_file_get_their_own_directories(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    file = machine.file(node={"data_dir": {"env": "DATA"}}, listeners=[{**listener(""), "endpoint": {"env": "AT"}}])
    for name, endpoint in (("a", "tcp:8080"), ("b", "tcp:9000")):
        monkeypatch.setenv("DATA", name)
        monkeypatch.setenv("AT", endpoint)
        assert with_data(file) == machine.root / "app" / name
    monkeypatch.setenv("DATA", "c")
    with pytest.raises(ConfigError, match=f"former directory {machine.root}/app/b has some"):
        start(file)


def test_a_changed_data_dir_is_refused_with_new_ports_too(machine: Machine) -> None:
    store = with_data(machine.file(node={"data_dir": "a"}))
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(machine.file(node={"data_dir": "b"}, listeners=[listener("tcp:9000")]))


def test_a_relative_data_dir_in_a_new_release_is_refused_with_both_lines(machine: Machine) -> None:
    store = with_data(machine.file("1/c.yaml", node={"data_dir": "data"}))
    former, empty = offered(machine.file("2/c.yaml", node={"data_dir": "data"}))
    assert (former, empty) == (store, machine.root / "2/data")
    assert start(machine.file("2/c.yaml", node={"data_dir": str(empty)})) == empty


def test_a_node_that_has_emptied_its_copy_of_the_data_restarts(machine: Machine) -> None:
    former = with_data(machine.file("1/c.yaml", node={"data_dir": "data"}))
    os.utime(former / "journal", (0, 1))
    shutil.copytree(machine.root / "1", machine.root / "2", symlinks=True)
    file = machine.root / "2/c.yaml"
    own = start(file)
    (own / "journal").unlink()
    Process(own).end()
    assert start(file) == own


def test_a_trial_on_another_port_does_not_permit_an_empty_start(machine: Machine) -> None:
    store = with_data(machine.file("1/c.yaml"))
    os.utime(store / "journal", (0, 1))
    start(machine.file("2/c.yaml", listeners=[listener("tcp:9000")]))
    assert offered(machine.file("2/c.yaml"))[0] == store


def test_each_test_run_may_state_a_new_temporary_directory(machine: Machine) -> None:
    (machine.root / "tmp").mkdir()
    with_data(machine.file(node={"data_dir": str(machine.root / "tmp/1")}))
    assert start(machine.file(node={"data_dir": str(machine.root / "tmp/2")})) == machine.root / "tmp/2"


def test_a_system_file_is_no_later_version_of_a_users_file(machine: Machine) -> None:
    with_data(machine.file())
    with_data(machine.file("etc/d.yaml", node={"run_dir": None}, listeners=[listener("tcp:9000")]))
    assert start(machine.file("etc/c.yaml", node={"run_dir": None, "data_dir": "own"})) == machine.root / "etc/own"
    (machine.root / "var/journal").unlink()
    assert start(machine.file("etc/c.yaml", node={"run_dir": None})) == machine.root / "var"


def test_a_disk_error_does_not_hide_the_directory_beside_the_file(machine: Machine) -> None:
    file = machine.file()
    store = file.with_suffix(".data")
    store.mkdir()
    with failing_stat(store, errno.EIO):
        assert examine(file).settings.node.data_dir == str(store)


def test_a_new_data_dir_line_is_refused_until_the_data_has_moved(machine: Machine) -> None:
    store = with_data(machine.file())
    file = machine.file(node={"data_dir": "data"})
    stated = machine.root / "app/data"
    stated.mkdir()
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(file)
    store.rename(stated)
    assert start(file) == stated


def test_a_new_data_dir_line_starts_empty_once_the_default_directory_is_gone(machine: Machine) -> None:
    shutil.rmtree(with_data(machine.file()))
    assert start(machine.file(node={"data_dir": "data"})) == machine.root / "app/data"


@pytest.mark.parametrize("path", ["app/c.yaml", "etc/c.yaml"])
@pytest.mark.parametrize("states_default", [False, True])
def test_a_return_to_the_default_directory_is_refused(machine: Machine, path: str, states_default: bool) -> None:
    default = start(machine.file(path, node={"run_dir": "run"}))
    store = with_data(machine.file(path, node={"run_dir": "run", "data_dir": "data"}))
    line = {"data_dir": str(default)} if states_default else {}
    file = machine.file(path, node={"run_dir": "run", **line})
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(file)
    store.rename(machine.root / "aside")
    assert start(file) == default


def test_a_return_to_a_directory_with_an_empty_journal_is_refused(machine: Machine) -> None:
    Process(start(machine.file(node={"data_dir": "trial"}))).end()
    store = with_data(machine.file(node={"data_dir": "data"}))
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(machine.file(node={"data_dir": "trial"}))


def test_a_run_in_memory_does_not_hide_the_former_directory(machine: Machine) -> None:
    store = with_data(machine.file(node={"data_dir": "data"}))
    claim_default_directories(examine(machine.file(node={"data_dir": None})))
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(machine.file())


def test_another_member_of_a_cluster_may_share_the_file_and_the_listener(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    voters = [{"name": "a", "address": "127.0.0.1:8071"}]
    cluster = {"name": "c", "listen": "tcp:8071", "advertise": "127.0.0.1:8071", "secret": "s" * 32, "voters": voters}
    node = {"name": "a", "data_dir": {"env": "DATA"}}
    monkeypatch.setenv("DATA", "a")
    store = with_data(machine.file(node=node, cluster=cluster))
    monkeypatch.setenv("DATA", "b")
    with pytest.raises(ConfigError, match=f"former directory {store} has some"):
        start(machine.file(node=node, cluster=cluster))
    observer = {**cluster, "advertise": "127.0.0.2:8071"}
    assert start(machine.file(node={**node, "name": "b"}, cluster=observer)) == machine.root / "app/b"


def test_a_moved_project_that_has_started_again_is_not_gone(machine: Machine) -> None:
    store = with_data(machine.file())
    os.utime(store.with_suffix(".origin"), (0, 1))
    (machine.root / "app").rename(machine.root / "live")
    start(machine.root / "live/c.yaml")
    assert start(machine.file("blog/c.yaml", listeners=[listener("tcp:9000")])) != store


def test_a_copied_project_gets_its_own_data(machine: Machine) -> None:
    original = machine.file()
    store = with_data(original)
    shutil.copytree(original.parent, machine.root / "copy", symlinks=True)
    assert offered(machine.root / "copy/c.yaml")[0] == store
    copy = machine.file("copy/c.yaml", listeners=[listener("tcp:9000")])
    own = start(copy)
    assert own != store and copy.with_suffix(".data").readlink() == own
    assert start(original) == store
    shutil.rmtree(original.parent)
    assert start(copy) == own


@pytest.mark.parametrize("node", [{}, {"data_dir": "data"}, {"data_dir": None}])
def test_a_copied_project_does_not_lead_commands_to_the_original(machine: Machine, node: dict[str, str | None]) -> None:
    original = machine.file(node=node)
    claim_default_directories(examine(original))
    socket = socket_path(None, original)
    socket.touch()
    shutil.copytree(original.parent, machine.root / "copy", symlinks=True)
    assert socket_path(None, machine.root / "copy/c.yaml") != socket
    assert socket_path(None, original) == socket


def test_files_that_differ_only_in_their_suffix_have_their_own_data(machine: Machine) -> None:
    first = machine.file("app/c.prod")
    second = machine.file("app/c.test", listeners=[listener("tcp:9000")])
    stores = [with_data(first), with_data(second)]
    assert stores[0] != stores[1]
    assert [start(first), start(second)] == stores
    assert first.with_suffix(".data").readlink() == stores[0]
    first.unlink()
    assert start(second) == stores[1]


def test_a_file_with_a_new_suffix_keeps_its_data(machine: Machine) -> None:
    former = machine.file("app/c.yml")
    store = with_data(former)
    assert start(former.rename(former.with_suffix(".yaml"))) == store


def test_a_copy_that_another_user_starts_is_refused(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    original = machine.file()
    store = with_data(original)
    shutil.copytree(original.parent, machine.root / "copy", symlinks=True)
    monkeypatch.setenv("HOME", str(machine.root / "another user"))
    assert offered(machine.root / "copy/c.yaml")[0] == store


def test_a_plain_file_in_place_of_the_default_directory_is_no_stored_data(machine: Machine) -> None:
    file = machine.file(node={"data_dir": "data"})
    file.with_suffix(".data").write_text("the application's own file")
    assert start(file) == machine.root / "app/data"


def test_a_copied_release_keeps_the_data_behind_a_switched_link(
    machine: Machine, monkeypatch: pytest.MonkeyPatch
) -> None:
    machine.file("1/c.yaml")
    current = machine.root / "current"
    current.symlink_to("1")
    store = with_data(current / "c.yaml")
    shutil.copytree(machine.root / "1", machine.root / "2", symlinks=True)
    current.unlink()
    current.symlink_to("2")
    monkeypatch.setenv("HOME", str(machine.root / "another user"))
    assert start(current / "c.yaml") == store


def test_check_predicts_the_refusal(machine: Machine) -> None:
    store = with_data(machine.file("1/c.yaml"))
    result = CliRunner().invoke(main, ["check", str(machine.file("2/c.yaml"))])
    assert result.exit_code == 1
    assert f'data_dir: "{store}"' in result.stdout and f"{machine.root}/1/c.yaml had some" in result.stdout


def test_data_beside_a_former_file_counts_too(machine: Machine) -> None:
    file = machine.file("1/c.yaml")
    file.with_suffix(".data").mkdir()
    store = with_data(file)
    assert offered(machine.file("2/c.yaml"))[0] == store == file.with_suffix(".data")


def test_a_moved_store_counts_too(machine: Machine) -> None:
    store = with_data(machine.file("1/c.yaml"))
    move_as_former_release(store, machine.root / "moved")
    assert offered(machine.file("2/c.yaml"))[0] == store
    (machine.root / "1").rename(machine.root / "3")
    assert start(machine.root / "3/c.yaml") == store


def test_the_store_of_the_last_start_is_offered(machine: Machine) -> None:
    files = [machine.file(f"{release}/c.yaml") for release in "123"]
    stores = [start(file) for file in files]
    for store in stores:
        filled(store)
    for store in stores:
        for each in stores:
            os.utime(each.with_suffix(".origin"), (0, 2 if each == store else 1))
        assert offered(machine.file("4/c.yaml"))[0] == store


def test_a_file_with_data_starts_and_one_with_an_empty_journal_does_not(machine: Machine) -> None:
    first, second, third = (machine.file(f"{release}/c.yaml") for release in "123")
    stores = [start(first), start(second)]
    Process(start(third)).end()
    for store in stores:
        filled(store)
    assert [start(first), start(second)] == stores
    assert offered(third)[0] in stores


@pytest.mark.parametrize(
    ("former", "new", "is_shared"),
    [
        (["tcp:8080"], ["tcp:8081"], False),
        (["tcp:8080", "tcp:8081"], ["tcp:8082", "tcp:port=8081"], True),
        (["tcp:8080"], ["tcp:8080:interface=127.0.0.1"], True),
        (["tcp:8080:interface=127.0.0.1"], ["tcp:8080"], True),
        (["tcp:8080:interface=127.0.0.1"], ["tcp:8080:interface=127.0.0.2"], False),
        (["tcp:0"], ["tcp:0"], False),
        (["unix:/run/a.sock"], ["unix:/run/a.sock:mode=660"], True),
        (["unix:/run/a.sock"], ["unix:/run/b.sock"], False),
        (["systemd:domain=INET:index=0"], ["systemd:domain=INET:index=0"], True),
        (["systemd:domain=INET:index=0"], ["tcp:8080"], False),
    ],
)
def test_only_files_that_share_a_listener_are_rivals(
    machine: Machine, former: list[str], new: list[str], is_shared: bool
) -> None:
    store = with_data(machine.file("1/c.yaml", listeners=[listener(each) for each in former]))
    file = machine.file("2/c.yaml", listeners=[listener(each) for each in new])
    if is_shared:
        assert offered(file)[0] == store
    else:
        assert start(file) != store


@pytest.mark.parametrize("address", ["8443", "port=8443:interface=127.0.0.1", r"8443:interface=\:\:"])
def test_a_deleted_certificate_does_not_hide_its_port(machine: Machine, address: str) -> None:
    store = with_data(machine.file())
    shutil.rmtree(machine.root / "app")
    note = store.with_suffix(".origin")
    endpoint = f"ssl:{address}:privateKey={machine.root}/app/key.pem"
    note.write_text(json.dumps({**json.loads(note.read_text()), "endpoints": [endpoint]}))
    assert offered(machine.file("shop/d.yaml", listeners=[listener(f"tcp:{address}")]))[0] == store
    assert start(machine.file("blog/d.yaml", listeners=[listener("tcp:9000")])) != store


@pytest.mark.parametrize("path", ["2/c-2.yaml", "2/d.yaml", "tmp/test/c.yaml"])
def test_another_name_or_a_temporary_file_starts_empty(machine: Machine, path: str) -> None:
    store = with_data(machine.file("1/c.yaml"))
    assert start(machine.file(path)) != store


def test_a_hundred_temporary_files_leave_nothing_in_the_home(machine: Machine) -> None:
    assert len({start(machine.file(f"tmp/{number}/c.yaml")) for number in range(100)}) == 100
    assert not any((machine.root / "h").iterdir())


@pytest.mark.parametrize(("data_dir", "left"), [("data", [".origin"]), (None, [])])
def test_stated_directories_leave_at_most_a_note(machine: Machine, data_dir: str | None, left: list[str]) -> None:
    claim_default_directories(examine(machine.file(node={"data_dir": data_dir, "run_dir": "run"})))
    assert [each.suffix for each in machine.state.glob("*")] == left
    assert os.listdir(machine.root / "app") == ["c.yaml"]


@pytest.mark.parametrize("variable", ["STATE_DIRECTORY", "XDG_STATE_HOME"])
def test_a_new_state_directory_is_refused_without_a_link(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    file = machine.file()
    store = with_data(file)
    file.with_suffix(".data").unlink()
    monkeypatch.setenv(variable, str(machine.root / "new"))
    assert offered(file)[0] == store


def test_the_link_to_the_run_directory_replaces_one_from_another_machine(machine: Machine) -> None:
    file = machine.file(node={"data_dir": None})
    file.with_suffix(".run").symlink_to(machine.root / "ann/c-0badc0de.run")
    claim_default_directories(examine(file))
    assert file.with_suffix(".run").readlink().parent == machine.state and file.with_suffix(".run").is_dir()


@pytest.mark.parametrize("content", [b"", b"\xff", b"[]", b'{"format": 2}'])
def test_an_unreadable_note_counts_as_a_rival(machine: Machine, content: bytes) -> None:
    former = machine.file("1/c.yaml")
    store = with_data(former)
    store.with_suffix(".origin").write_bytes(content)
    other = machine.file("2/c.yaml", listeners=[listener("tcp:9000")])
    assert offered(other)[0] == store
    start(former)
    assert start(other) != store, "that start has repaired the note"


@pytest.mark.parametrize("content", [b"no journal\n", b"wampha journal 2\n"])
def test_an_unreadable_or_damaged_journal_counts_as_data(machine: Machine, content: bytes) -> None:
    store = start(machine.file("1/c.yaml"))
    (store / "journal").write_bytes(content)
    assert offered(machine.file("2/c.yaml"))[0] == store


def test_a_note_of_format_1_is_read_and_written(machine: Machine) -> None:
    sample = Path(__file__).with_name("origin-1.json").read_text()
    file = machine.file("releases/41/c.yaml")
    store = with_data(file)
    local = sample.replace("/var/lib/shop/c-5d41402a", str(store.with_suffix("")))
    local = local.replace("/srv/shop", str(machine.root))
    assert json.loads(store.with_suffix(".origin").read_text()) == {**json.loads(local), "member": None}
    store.with_suffix(".origin").write_text(local)
    assert offered(machine.file("releases/42/c.yaml"))[0] == store
    assert start(machine.file("blog/c.yaml", listeners=[listener("tcp:9000")])) != store


def test_a_node_starts_if_it_cannot_write_its_note(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Path, "replace", fail)
    store = start(machine.file())
    assert sorted(os.listdir(machine.state)) == [store.name, store.with_suffix(".run").name]


def test_a_link_from_another_machine_is_refused(machine: Machine) -> None:
    file = machine.file()
    file.with_suffix(".data").symlink_to(machine.root / "ann/c-0badc0de.data")
    with pytest.raises(ConfigError, match=r"c-0badc0de\.data, which does not exist.*delete the link"):
        start(file)
    assert not (machine.root / "ann").exists()


def test_a_node_starts_empty_after_its_own_store_was_deleted(machine: Machine) -> None:
    file = machine.file()
    store = with_data(file)
    shutil.rmtree(store)
    assert start(file) == store and store.is_dir()


@pytest.mark.parametrize("can_link", [True, False])
def test_a_restore_links_the_directory_or_warns(
    machine: Machine, monkeypatch: pytest.MonkeyPatch, can_link: bool
) -> None:
    def refuse(*_: object) -> None:
        raise OSError(errno.EROFS, "Read-only file system")

    backup = machine.root / "backup"
    backup.write_bytes(backup_of(filled(machine.root / "source"), None, "wampha"))
    file = machine.file()
    if not can_link:
        monkeypatch.setattr(Path, "symlink_to", refuse)
    result = CliRunner().invoke(main, ["restore", str(backup), "-c", str(file)])
    assert result.exit_code == 0, result.output
    assert (file.with_suffix(".data") / "journal").exists() is can_link
    assert ("cannot create the link" in result.stderr) is not can_link
    assert (start(file) / "journal").exists()


def test_a_node_without_a_run_directory_gets_its_data_directory(machine: Machine) -> None:
    store = start(machine.file(node={"run_dir": None}))
    assert (machine.root / "app/c.data").readlink() == store
    assert not os.path.lexists(machine.root / "app/c.run")
