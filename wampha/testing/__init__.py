"""A local cluster for an application's tests. It runs `wampha dev`, and imports only the standard library.

The router and the Python client each ship this directory, because neither needs the other. A test keeps them equal.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from typing import Any, Final, Self


class ClusterError(Exception):
    """The cluster could not start, or could not carry out a command."""


class Cluster:
    """Running nodes. A method without a name acts on all nodes and programs. All methods raise ClusterError."""

    def __init__(self, *arguments: str | os.PathLike[str], directory: str | os.PathLike[str] = ".") -> None:
        """Run `wampha dev` with these arguments in `directory`, and wait until all nodes are ready."""
        self.urls: list[str] = []  # a WebSocket URL of each node
        self.nodes: dict[str, dict[str, Any]] = {}  # name -> its `state`, `pid`, `urls`, `ports`, `dashboard` and files
        path = os.pathsep.join((os.path.dirname(sys.executable), *os.get_exec_path()))  # for --run "python ..."
        self._wampha: Final = _find_router(path)
        self._process: Final = subprocess.Popen(
            [*self._wampha, "dev", "--json", *arguments],
            cwd=directory,
            env={**os.environ, "PATH": path},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            start_new_session=True,  # after Ctrl-C, the tests can still close their clients
        )
        self._unanswered = 1
        try:
            self._read()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stop everything, and delete the temporary files."""
        with self._process:
            self._process.terminate()

    def kill(self, *names: str) -> None:
        """End the processes with SIGKILL, as in a crash."""
        self._command("kill", *names)

    def stop(self, *names: str) -> None:
        """End the processes with SIGTERM, so that a node drains its clients."""
        self._command("stop", *names)

    def pause(self, *names: str) -> None:
        """Freeze the processes. Their connections stay open, as after a power failure."""
        self._command("pause", *names)

    def start(self, *names: str) -> None:
        """Start or continue the processes. If all voters then run, wait until the nodes are ready."""
        self._command("start", *names)

    def restart(self, *names: str) -> None:
        self._command("restart", *names)

    def token(self, name: str, *options: str) -> str:
        """Return a login token from `wampha token --sign NAME`, with its further options."""
        command = [*self._wampha, "token", "-c", self.nodes["node1"]["config"], "--sign", name, *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise ClusterError(done.stderr.strip())
        return done.stdout.strip()

    def _command(self, *words: str) -> None:
        assert self._process.stdin is not None
        if self._process.poll() is None:
            self._process.stdin.write(f"{' '.join(words)}\n".encode())
        self._unanswered += 1
        self._read()

    def _read(self) -> None:
        assert self._process.stdout is not None
        while self._unanswered:  # a test's timeout may have interrupted the wait for an earlier answer
            line = not self._process.stdout.closed and self._process.stdout.readline()
            self._unanswered -= 1
        answer = json.loads(line or '{"error": "`wampha dev` has exited; see its standard error"}')
        self.urls = answer.get("urls", self.urls)
        self.nodes = answer.get("nodes", self.nodes)
        if "error" in answer:
            raise ClusterError(answer["error"])


def _find_router(path: str) -> list[str]:
    """Return the command for the router that contains this module, or else for the first one on the search path."""
    if __name__ == "wampha.testing":
        return [sys.executable, "-P", "-m", "wampha"]
    program = shutil.which("wampha", path=path)
    if program is None:
        raise ClusterError(
            "Cannot find the command `wampha`. Install the router in any environment, and add its `bin` directory to "
            "PATH. On Windows, run the tests in WSL 2."
        )
    return [os.path.abspath(program)]  # the cluster runs in another directory
