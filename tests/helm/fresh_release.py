"""Run `make release` in a fresh clone of the current commit, and install each result outside the checkout.

    python -m tests.helm.fresh_release

The clone is deleted before the installations. pip also installs this checkout's commit from a git URL.
The image is built on the substitute base from `images.py`, and it starts with the chart's configuration.
Needs root, a package index and `make container-tools`.
"""

from __future__ import annotations

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.helm.chart_node import ONE_VOTER, check_start
from tests.helm.charts import render_file
from tests.helm.containers import ENVIRONMENT, Network, alone, podman
from tests.helm.images import base, build_options
from tests.support.chat import Chat
from tests.support.commands import LIMIT_S
from tests.support.nodes import eventually
from tools.release.files import IMAGE, ROOT
from wampha import __version__


def run(*command: str | Path, cwd: Path) -> None:
    print("$", shlex.join(map(str, command)), flush=True)
    environment = {name: value for name, value in {**os.environ, **ENVIRONMENT}.items() if name != "PYTHONPATH"}
    subprocess.run(command, cwd=cwd, env=environment, stdin=subprocess.DEVNULL, check=True)


def make_release(scratch: Path) -> Path:
    """Build the release in a clone, and return a directory with only the results."""
    run("git", "clone", "--quiet", ROOT, "clone", cwd=scratch)
    with alone():
        base()
    run(
        "make", "release", "ENGINE=podman", f"IMAGE_OPTIONS={shlex.join(build_options(scratch))}", cwd=scratch / "clone"
    )
    files = (scratch / "clone/dist/release").rename(scratch / "files")
    shutil.rmtree(scratch / "clone")
    podman("rmi", "--no-prune", IMAGE)
    return files


def check_python_package(package: Path | str, example: Path, directory: Path) -> None:
    """Install a wheel, source archive or URL in a new environment, and send a message through the chat example."""
    directory.mkdir()
    run(sys.executable, "-m", "venv", "venv", cwd=directory)
    run(directory / "venv/bin/pip", "install", "--quiet", "--no-compile", package, cwd=directory)
    chat, wampha = Chat(directory, example), str(directory / "venv/bin/wampha")
    login = ("--realm", "chat", "--authid", "alice", "--ticket", "wonderland")
    say = [wampha, "call", "--url", f"ws://127.0.0.1:{chat.ports['8080']}/ws", *login, "chat.say", "key", "hello"]
    with chat.running(str(directory / "venv/bin/twistd"), "--nodaemon", "wampha", "-c", "config.yaml"):
        eventually(lambda: subprocess.call(say, cwd=directory) == 0, LIMIT_S, "the chat accepts a message", chat.log)
    run(directory / "venv/bin/twistd", "wampha", "--version", cwd=directory)
    (installed,) = directory.glob("venv/lib/*/site-packages")
    tracked = subprocess.check_output(["git", "ls-tree", "-r", "--name-only", "HEAD", "wampha"], cwd=ROOT, text=True)
    missing = [name for name in tracked.splitlines() if not name.endswith(".md") and not (installed / name).exists()]
    assert not missing, f"{package} lacks {missing}; add them to package_data in setup.cfg"


def check_image(archive: Path, tag: str) -> None:
    run("podman", "load", "--quiet", "--input", archive, cwd=archive.parent)
    with Network() as network:
        node = network.run("released", tag)
        call = ("wampha", "call", "wamp.session.count")
        eventually(lambda: node.exec_status(*call, timeout_s=LIMIT_S) == 0, LIMIT_S, "the node answers", node.logs)
        node.podman("healthcheck", "run", node.name)


def check_chart(chart: Path) -> None:
    with Network() as network:
        check_start(render_file(chart, ONE_VOTER), IMAGE, network, chart.parent / "pod")


def main() -> None:
    argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter).parse_args()
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        files = make_release(scratch)
        run("sha256sum", "--check", "SHA256SUMS", cwd=files)
        source = files / f"wampha-{__version__}.tar.gz"
        run("tar", "-xf", source, cwd=scratch)
        wheel = files / f"wampha-{__version__}-py3-none-any.whl"
        for number, package in enumerate[Path | str]((wheel, source, f"git+{ROOT.as_uri()}")):
            check_python_package(package, scratch / f"wampha-{__version__}/examples/chat", scratch / str(number))
            print(f"OK: {package}", flush=True)
        (image,), chart = files.glob("wampha-image-*"), files / f"wampha-chart-{__version__}.tgz"
        with alone():
            try:
                for archive, tag in ((image, IMAGE), (next(files.glob("wampha-plugins-image-*")), f"{IMAGE}-plugins")):
                    check_image(archive, tag)
                    print(f"OK: {archive.name}", flush=True)
                check_chart(chart)
                print(f"OK: {chart.name}", flush=True)
            finally:
                podman("rmi", "--no-prune", IMAGE, f"{IMAGE}-plugins", check=False)


if __name__ == "__main__":
    main()
