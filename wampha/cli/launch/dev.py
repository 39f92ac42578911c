"""`wampha dev`: run one configuration as a cluster on this machine."""

from __future__ import annotations

import http.client
import json
import os
import select
import shlex
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

import click

from wampha.cli.configuration import configuration
from wampha.cli.dev_clusters import DevCluster, DevNode, directory_prefix
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.launch.child import Child
from wampha.cli.values import Printer, print_note
from wampha.config.local_cluster import LocalCluster
from wampha.config.operators import DEV_VARIABLE
from wampha.errors import ConfigError
from wampha.node.twistd_files import pass_to_workers
from wampha.system.filewatch import stat_fingerprints

READY_S: Final = 90.0  # a start takes a few seconds on an idle machine
_STOP_S: Final = 30.0  # above the default of node.drain.deadline_s
_POLL_S: Final = 0.1
_COMMANDS: Final = ("kill", "stop", "pause", "start", "restart")
_USAGE: Final = f"Type {', '.join(_COMMANDS[:-1])} or restart, and a name such as node1. Without a name, it acts on all"


@click.command()
@configuration
@click.option("--nodes", type=click.IntRange(1, 9), default=3, show_default=True, help="the number of nodes")
@click.option("--run", multiple=True, metavar="COMMAND", help="also run this program, with WAMPHA_URLS set; repeatable")
@click.option("--isolated", is_flag=True, help="use free ports and temporary data, as tests need")
@click.option("--json", "as_json", is_flag=True, help="answer in JSON lines, and stop when standard input ends")
@click.option(
    "--election-timeout",
    type=click.FloatRange(0.35, 2),
    default=1,
    show_default=True,
    help="cluster.election_timeout_s",
)
def dev(
    *, path: Path | None, nodes: int, run: Sequence[str], isolated: bool, as_json: bool, election_timeout: float
) -> None:
    """Run the configuration in FILE as a cluster on this machine, and reload it when it changes.

    The first node uses the file's ports, and the others the following ones. Without FILE, the nodes have the realm
    realm1 and allow everything to local clients.

    Type kill, stop, pause, start or restart, and a node's name, to try a failure. Ctrl-C stops everything.

    \b
        wampha dev config.yaml
        wampha dev config.yaml --nodes 1 --run "python backend.py"
    """
    for number in {signal.SIGINT, signal.SIGTERM, signal.SIGHUP}:
        if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda *_: sys.exit())
    signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # in a background job, reading the terminal then fails
    try:
        with (
            tempfile.TemporaryDirectory(prefix="wampha-" if isolated and not path else directory_prefix(path)) as name,
            closing(
                LocalCluster(path, Path(name), count=nodes, isolated=isolated, timeout_s=election_timeout)
            ) as files,
            closing(Console(files, Path(name), as_json=as_json, isolated=isolated)) as console,
        ):
            console.run([_words(command) for command in run])
    except (ConfigError, CommandFailed) as error:
        if as_json:
            Printer().line(json.dumps({"error": str(error)}))
        for line in str(error).splitlines():
            print_note(f"wampha: {line}")
        raise SystemExit(int(Exit.FAILED)) from None


def _words(command: str) -> list[str]:
    with suppress(ValueError):
        if words := shlex.split(command):
            return words
    raise CommandFailed(Exit.FAILED, f"--run needs a command with balanced quotes, not {command!r}")


class Console:
    """The processes of a local cluster, controlled through standard input."""

    def __init__(self, files: LocalCluster, directory: Path, *, as_json: bool, isolated: bool) -> None:
        self._children: Final[dict[str, Child]] = {}  # name -> a node or program
        self._files = files
        self._directory = directory
        self._as_json = as_json
        self._isolated = isolated
        self._parent: Final = os.getppid()

    def run(self, programs: list[list[str]]) -> None:
        """Start everything, and obey commands. Raises ConfigError or CommandFailed if the start fails."""
        self._write_files()
        os.environ.update(WAMPHA_URLS=",".join(self._urls()), PYTHONUNBUFFERED="1", **{DEV_VARIABLE: "1"})
        for name, node in self._files.nodes.items():
            command = [sys.executable, "-P", "-m", "wampha", "run", node["config"]]
            self._children[name] = Child(name, command, self._directory, is_node=True)
        for number, command in enumerate(programs, 1):
            self._children[f"app{number}"] = Child(f"app{number}", command, self._directory, is_node=False)
        self._start(list(self._children.values()))
        self._answer(self._overview())
        for verb, *names in filter(None, map(str.split, self._input())):
            try:
                self._obey(verb, names)
                self._answer(", ".join(f"{name} {child.state}" for name, child in self._children.items()))
            except CommandFailed as error:
                self._answer(error.message, error=error.message)

    def close(self) -> None:
        """Stop the programs, and then the nodes. After another Ctrl-C, they are killed instead."""
        for is_node in (False, True):
            self._stop([child for child in self._children.values() if child.is_node == is_node], signal.SIGTERM)

    def _obey(self, verb: str, names: list[str]) -> None:
        if verb not in _COMMANDS or not set(names) <= set(self._children):
            raise CommandFailed(Exit.USAGE, f"unknown command or name. {_USAGE}: {', '.join(self._children)}.")
        children = [self._children[name] for name in names or self._children]
        self._watch()
        if verb in ("kill", "stop", "restart"):
            self._stop(children, signal.SIGKILL if verb == "kill" else signal.SIGTERM)
        if verb in ("start", "restart"):
            self._start(children)
        if verb == "pause":
            for child in children:
                child.send(signal.SIGSTOP)
        self._describe()

    def _describe(self) -> None:
        """Let commands without a file or URL find the nodes. The cluster of a test stays hidden."""
        if self._isolated:
            return
        nodes = [
            DevNode(name, node["urls"], node["dashboard"], is_paused=self._children[name].state == "paused")
            for name, node in self._files.nodes.items()
        ]
        with suppress(OSError):  # the cluster also runs with a full disk, or in a deleted working directory
            DevCluster(str(self._directory), os.getcwd(), nodes).save()

    def _stop(self, children: list[Child], number: signal.Signals) -> None:
        for child in children:
            child.send(number)
            child.send(signal.SIGCONT)
        for child in children:
            child.wait(_STOP_S)

    def _start(self, children: list[Child]) -> None:
        """Start or continue the children. If all voters then run, wait until all running nodes serve."""
        starting = [child.name for child in children if child.is_node and child.state == "ended"]
        starting_urls = [url for name in starting for url in self._files.nodes[name]["urls"]]
        for child in children:
            child.start()
        self._describe()
        deadline = time.monotonic() + READY_S
        while waiting := self._unready():
            time.sleep(_POLL_S)
            for child, cause in self._watch(starting_urls):
                if child in children and (child.is_node or child.process.returncode):
                    raise CommandFailed(Exit.FAILED, "\n  ".join((cause, *child.last_lines)))
            if time.monotonic() > deadline:
                raise CommandFailed(Exit.FAILED, "\n".join((f"not ready after {READY_S:.0f} s:", *waiting)))

    def _unready(self) -> list[str]:
        running = [name for name in self._files.nodes if self._children[name].state == "running"]
        if not set(self._files.voters) <= set(running):  # after the loss of a majority, a new cluster waits for all
            return []
        return [f"{name}: {cause}" for name in running if (cause := _why_unready(self._files.nodes[name]["dashboard"]))]

    def _input(self) -> Iterator[str]:
        """Yield the lines of standard input, and watch the children and the files meanwhile."""
        sources = [0]
        pending = b""
        while sources or not self._as_json:
            self._watch()
            self._reload()
            if select.select(sources, [], [], _POLL_S)[0]:
                data = b""
                with suppress(OSError):
                    data = os.read(0, 4096)
                *lines, pending = (pending + (data or b"\n")).split(b"\n")
                yield from (line.decode(errors="replace") for line in lines)
                sources = [0] if data else []

    def _watch(self, starting_urls: Sequence[str] = ()) -> list[tuple[Child, str]]:
        """Print the children's new output, and return those that have just exited, each with the cause."""
        if self._as_json and os.getppid() != self._parent:  # a fork of the dead parent may keep standard input open
            sys.exit()
        exits = [(child, cause) for child in self._children.values() if (cause := child.exit_cause())]
        for line in (line for child in self._children.values() for line in child.new_lines(starting_urls)):
            print_note(line)
        for child, cause in exits:
            print_note(f"{cause}; to start it again, type: start {child.name}")
        if any(child.is_node for child, _ in exits):
            self._name_running_node()
        if exits:  # a paused node that was killed no longer holds its ports
            self._describe()
        return exits

    def _name_running_node(self) -> None:
        """Say where pages still load. A browser cannot reload a page from the port of an ended node."""
        for name, node in self._files.nodes.items():
            if self._children[name].state == "running":
                print_note(f"until then, load pages from another node's port, such as {name}: {_addresses(node)}")
                return

    def _reload(self) -> None:
        if (seen := stat_fingerprints(self._files.sources)) == self._known:
            return
        time.sleep(_POLL_S)
        if seen == stat_fingerprints(self._files.sources):  # the editor has finished writing
            try:
                self._write_files()
            except ConfigError as error:
                for line in ("wampha: the nodes keep their configuration", *error.problems):
                    print_note(line)

    def _write_files(self) -> None:
        before = stat_fingerprints(self._files.sources)
        try:
            warnings = self._files.write()
        finally:
            self._known = {file: before.get(file, now) for file, now in stat_fingerprints(self._files.sources).items()}
        for warning in warnings:
            print_note(warning)
        # A node must not serve these files, and its own configuration does not name them.
        pass_to_workers([str(file.absolute()) for file in (*self._files.sources, *self._files.private)])

    def _urls(self) -> list[str]:
        return [url for node in self._files.nodes.values() for url in node["urls"][:1]]

    def _overview(self) -> str:
        pids = {name: child.process.pid for name, child in self._children.items()}
        lines = [f"  {name}  {_addresses(node)}  pid {pids[name]}" for name, node in self._files.nodes.items()]
        ending = f"The configurations and logs are in {self._directory}\n{_USAGE}.\nCtrl-C stops everything."
        return "\n".join(("wampha: the cluster is ready\n", *lines, "", ending))

    def _answer(self, text: str, **more: str) -> None:
        found: dict[str, Any] = {"urls": self._urls(), "nodes": {}, "programs": {}, **more}
        for name, child in self._children.items():
            process = {"state": child.state, "pid": child.process.pid, "log": str(child.log)}
            found["nodes" if child.is_node else "programs"][name] = {**self._files.nodes.get(name, {}), **process}
        Printer().line(json.dumps(found) if self._as_json else text)


def _addresses(node: dict[str, Any]) -> str:
    return f"{'  '.join(node['urls'])}  dashboard {node['dashboard']}"


def _why_unready(dashboard: str) -> str | None:
    with closing(http.client.HTTPConnection(urlsplit(dashboard).netloc, timeout=2)) as connection:
        try:
            connection.request("GET", "/readyz")
            response = connection.getresponse()
            return None if response.status == http.client.OK else " ".join(response.read().decode().split())
        except (OSError, http.client.HTTPException) as error:
            return f"its dashboard does not answer: {error}"
