"""Start the image as the chart's only voter, in podman. tests/helm/kubernetes has the tests on Kubernetes."""

from __future__ import annotations

from pathlib import Path

from tests.helm.containers import START_S, Network
from tests.helm.pods import Object, environment, lay_out, of_kind
from tests.support.nodes import error_lines, eventually

ONE_VOTER = {"voters": {"replicas": 1}}


def check_start(objects: list[Object], image: str, network: Network, directory: Path, *, logs: str = "") -> None:
    """Check that a container with the voter's arguments, variables and files becomes ready, and logs no error.

    Its log must also get the text `logs`.
    """
    (voters,) = of_kind(objects, "StatefulSet")
    template, name = voters["spec"]["template"], f"{voters['metadata']['name']}-0"
    (container,) = template["spec"]["containers"]
    lay_out(objects, template, directory, {})
    options = ["--read-only", "--cap-drop=all", "--user=10001:0"]  # the files belong to the group root
    options += [f"--env={key}={value}" for key, value in environment(container, name, {}).items()]
    for mount in container["volumeMounts"]:
        path = mount["mountPath"]
        Path(f"{directory}{path}").chmod(0o770)
        options.append(f"--volume={directory}{path}:{path}:{'ro' if mount.get('readOnly') else 'rw'}")
    node = network.run(name, image, *options, command=container["args"])
    probe = ("python3", "-m", "wampha.observe.probe", "http://127.0.0.1:9180/readyz")
    try:
        eventually(lambda: node.exec_status(*probe, timeout_s=START_S) == 0, START_S, "ready", node.logs, poll_s=0.5)
        eventually(lambda: logs in node.logs(), START_S, logs, node.logs, poll_s=0.5)
        assert error_lines(node.logs()) == []
    finally:
        node.remove()
