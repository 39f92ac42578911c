"""Open the chart's MQTT ports, and replace all pods while offline sessions have queued messages.

python -m tests.helm.mqtt [SESSIONS]
"""

from __future__ import annotations

import base64
import socket
import ssl
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.helm.charts import RELEASE
from tests.helm.containers import START_S, alone
from tests.helm.editions import Edition, of_working_tree
from tests.helm.kube import NAMESPACE, Kubernetes
from tests.helm.release import Release
from tests.helm.store import Key
from tests.support.mqtt import connect
from tests.support.wampclient import Session
from wampha.certs import Authority, write

LOGIN = {"username": "lamp", "password": "a long password"}


def values(edition: Edition, generation: str) -> dict[str, Any]:
    """Return values with the chart's default times for a drain."""
    auth = {"ticket": {"principals": {"lamp": {"ticket": LOGIN["password"], "role": "anonymous"}}}}
    listener = {"protocols": ["mqtt"], "auth": auth}
    return {
        "image": edition.values()["image"],
        "tls": {"existingSecret": "router-tls"},
        "listeners": {"mqtt": {"port": 1883, **listener}, "mqtts": {"port": 8883, "tls": True, **listener}},
        "config": {"cluster": {"election_timeout_s": 2.0}},
        "podAnnotations": {"generation": generation},
    }


def add_certificate(kubernetes: Kubernetes, folder: Path) -> ssl.SSLContext:
    """Create the listener's Secret, and return a client's context that trusts it."""
    authority = Authority.new(30)
    write(folder, "ca", authority.key, authority.certificate)
    write(folder, "localhost", *authority.sign("localhost", [], 10))
    files = {"tls.crt": "localhost.pem", "tls.key": "localhost.key"}
    data = {key: base64.b64encode((folder / name).read_bytes()).decode() for key, name in files.items()}
    kubernetes.store.create(Key("", "secrets", NAMESPACE, "router-tls"), {"data": data})
    return ssl.create_default_context(cafile=folder / "ca.pem")


def main(count: int) -> None:
    with alone(), ExitStack() as stack:
        edition = of_working_tree()
        kubernetes = stack.enter_context(Kubernetes())
        context = add_certificate(kubernetes, Path(stack.enter_context(tempfile.TemporaryDirectory())))
        release = stack.enter_context(Release(kubernetes))
        release.install(edition.chart, values(edition, "1"))
        stack.callback(release.uninstall)
        plain, secure, wamp = (kubernetes.service(f"{RELEASE}-wampha", each).port for each in ("mqtt", "mqtts", "wamp"))
        for number in range(count):
            with connect(plain, f"lamp{number}", 4, clean=False, **LOGIN) as device:
                device.subscribe("lamps/set", options=1)
        with Session(wamp) as backend:
            backend.publish("lamps.set", ["before"])
        release.upgrade(edition.chart, values(edition, "2"))
        with Session(wamp) as backend:
            backend.publish("lamps.set", ["after"])
        for number in range(count):
            wrapped = context.wrap_socket(
                socket.create_connection(("127.0.0.1", secure), START_S), server_hostname="localhost"
            )
            with connect(wrapped, f"lamp{number}", 4, clean=False, **LOGIN) as device:
                assert device.connack.present, f"the session of lamp{number} is lost"
                assert [device.message().payload for _ in range(2)] == [b"before", b"after"]
    print(f"passed: {count} offline sessions kept their messages while all pods were replaced")


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else 100)
