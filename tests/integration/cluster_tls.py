"""Configure and reload the certificates of the links between real nodes."""

from __future__ import annotations

import os
import signal
from pathlib import Path
from typing import Final

from tests.support.nodes import Cluster, NodeProcess, eventually
from wampha.cli.configure.certs import CA

TLS: Final = {"certificate": "{}.pem", "key": "{}.key", "ca": f"{CA}.pem"}


def tls_of(name: str) -> dict[str, str]:
    """Return a `cluster.tls` section that uses the named certificate."""
    return {key: path.format(name) for key, path in TLS.items()}


def folder_of(cluster: Cluster) -> Path:
    return cluster["a"].log_path.parent


def reload(node: NodeProcess) -> None:
    said = node.log().count("reloaded their certificates")
    os.kill(node.pid, signal.SIGHUP)
    eventually(lambda: node.log().count("reloaded their certificates") > said, 5, "the new files", node.log)
