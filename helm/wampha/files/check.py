"""Run `wampha check` on the configuration that Helm is about to install. Exit with 1 if a node could not start.

The argument is a JSON object from templates/check.yaml. This runs in the nodes' image.
"""

from __future__ import annotations

import io
import json
import os
import re
import sys
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any

from wampha.cli import main as command


def wampha(*arguments: str | Path) -> tuple[bool, list[str]]:
    """Run a command in this process. Return True if it succeeded, and its lines of output."""
    output, status = io.StringIO(), None
    with redirect_stdout(output), redirect_stderr(output):
        try:
            command([str(each) for each in arguments], prog_name="wampha")
        except SystemExit as ended:
            status = ended.code
            if isinstance(status, str):
                print(status)
    return not status, [line for line in output.getvalue().splitlines() if not re.fullmatch(r"\d+ problems?", line)]


def substitute(certificate: Path, key: Path, name: str, *, is_node: bool) -> None:
    """Create a certificate in place of one that the chart or cert-manager issues only after this check."""
    directory = certificate.parent
    succeeded, lines = wampha("certs", *["--node"] * is_node, directory, name)
    assert succeeded, lines
    (directory / f"{name}.pem").rename(certificate)
    (directory / f"{name}.key").rename(key)
    (directory / ("node-ca.pem" if is_node else "ca.pem")).rename(directory / "ca.crt")


def is_empty(mount: Path) -> bool:
    """Return True if a volume has no files. Kubernetes keeps its own data in names that start with two dots."""
    return not mount.exists() or (mount.is_dir() and all(each.name.startswith("..") for each in mount.iterdir()))


def later_inputs(plan: dict[str, Any]) -> list[str]:
    """Return a pattern for each volume and variable that the nodes may get, although this pod lacks it."""
    mounts = [each for each in plan["mounts"] if plan["incomplete"] or is_empty(Path(each))]
    variables = [each for each in plan["variables"] if each not in os.environ]
    return [
        *(rf"(?<![\w/-]){re.escape(each.rstrip('/'))}(?![\w-])" for each in mounts),
        *(rf"variable {re.escape(each)}\b" for each in variables),
    ]


def problems_of(node: str, plan: dict[str, Any]) -> list[str]:
    """Check the file as `node` would read it, and return its problems. Print the first node's other lines."""
    first = plan["nodes"][0]
    original = {name: value for name, value in os.environ.items() if first in value}
    os.environ.update({name: value.replace(first, node) for name, value in original.items()})
    succeeded, lines = wampha("check", plan["file"])
    os.environ.update(original)
    later = later_inputs(plan)
    problems = [] if succeeded else [line for line in lines if not any(re.search(each, line) for each in later)]
    if node == first and not problems:
        if not succeeded:
            print("warning: the check is incomplete, because these inputs may come later:")
        print(*lines, sep="\n")
    return problems


def main(plan: dict[str, Any]) -> int:
    if "peers" in plan["substitutes"]:
        certificate, key = (Path(os.environ[f"WAMPHA_PEER_{each}"]) for each in ("CERTIFICATE", "KEY"))
        substitute(certificate, key, plan["nodes"][0], is_node=True)
    if directory := plan["substitutes"].get("clients"):
        substitute(Path(directory, "tls.crt"), Path(directory, "tls.key"), "localhost", is_node=False)
    for node in plan["nodes"]:
        if problems := problems_of(node, plan):
            print(f"{node} could not start with this configuration. Correct your values:", *problems, sep="\n")
            print("If the nodes have inputs that this Job lacks, turn it off with configCheck.enabled: false.")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(json.loads(sys.argv[1])))
