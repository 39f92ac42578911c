"""The Job that checks the configuration before Helm installs it. Its script runs here on the files of its pod."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final
from unittest import mock

import pytest

from tests.helm.charts import render, render_within
from tests.helm.check_job import Secrets, check
from tests.helm.pods import Object, of_kind


def login(ticket: Any, role: str = "anonymous") -> dict[str, Any]:
    return {"listeners": {"wamp": {"auth": {"ticket": {"principals": {"joe": {"ticket": ticket, "role": role}}}}}}}


def permitting(*uris: str) -> dict[str, Any]:
    role = {"name": "anonymous", "permissions": [{"uri": uri, "allow": {"call": True}} for uri in uris]}
    return {"config": {"realms": [{"name": "realm1", "roles": [role]}]}}


FROM_FILE: Final = {**login({"file": "/etc/wampha-secrets/app/joe"}), "secrets": {"files": {"app": "app"}}}
OTHER_KEY: Final[Secrets] = {"app": {"jane": b"a long ticket"}}
ISSUER: Final = {"enabled": True, "certManager": {"enabled": True, "issuerRef": {"name": "ours"}}}
VAULT: Final = {"podAnnotations": {"vault.hashicorp.com/agent-inject": "true"}}


@pytest.mark.parametrize(
    ("values", "words"),
    [
        (permitting("com.example.#"), "'com.example.#' is not a valid URI"),
        (permitting("com.a", "com.a"), "permissions[1]"),
        (login("a long ticket", "b"), 'no realm has a role "b"'),
        (login({"env": "NOT_GIVEN"}), "the environment variable NOT_GIVEN is not set"),
        (FROM_FILE, "app/joe cannot be read"),
        ({**FROM_FILE, **permitting("a.#"), "secrets": {"files": {"app": "later"}}}, "not a valid URI"),
        ({"listeners": {"wamp": {"auth": {"anonymous": {"enabled": False}}}}}, "has no authentication method"),
        ({"config": {"node": {"drain": {"spread_s": 60}}}}, "should be at least spread_s + answer_s + 5 (67)"),
    ],
)
def test_a_wrong_configuration_fails_with_the_message_of_the_node(
    values: dict[str, Any], words: str, tmp_path: Path
) -> None:
    status, output = check(render(values), tmp_path, OTHER_KEY)
    assert status == 1 and words in output, output


@pytest.mark.parametrize(
    "values",
    [
        {"persistence": {"enabled": True}},
        {"persistence": {"enabled": False}},
        {"peerTls": {"enabled": False}, "clusterSecret": {"oldKey": "old"}},
        {"tls": {**ISSUER, "clientCertificates": "optional"}, "peerTls": ISSUER},
    ],
)
def test_the_check_needs_no_secret_that_the_release_creates(values: dict[str, Any], tmp_path: Path) -> None:
    status, output = check(render(values), tmp_path)
    assert status == 0 and ": OK, node router-wampha-0" in output and "warning" not in output, output


@pytest.mark.parametrize(
    "values",
    [
        {**FROM_FILE, "secrets": {"files": {"app": "later"}}},
        {**FROM_FILE, "secrets": {"files": {"app": "app"}, "mustExist": False}},
        {**login({"env": "JOE"}), "secrets": {"env": {"JOE": {"secret": "later", "key": "joe"}}}},
        {"tls": {"enabled": True, "existingSecret": "later"}},
        {"peerTls": {"existingSecret": "later"}, "clusterSecret": {"existingSecret": "later"}},
        {**login({"file": "/vault/secrets/joe"}), **VAULT},
    ],
)
def test_an_input_that_may_come_later_is_only_a_warning(values: dict[str, Any], tmp_path: Path) -> None:
    status, output = check(render(values), tmp_path, OTHER_KEY)
    assert status == 0 and output.startswith("warning: the check is incomplete"), output


def test_a_parent_chart_may_add_a_file_in_the_same_upgrade(tmp_path: Path) -> None:
    assert check(render_within(tmp_path, {"wampha": FROM_FILE}, "wampha"), tmp_path / "pod", OTHER_KEY)[0] == 0


def test_a_node_that_exits_with_a_message_fails(tmp_path: Path) -> None:
    with mock.patch("wampha.node.libraries._untested", return_value={"twisted": "1.0"}):
        status, output = check(render({}), tmp_path)
    assert status == 1 and "wampha cannot start" in output, output


@pytest.mark.parametrize("values", [{"image": {"pullSecrets": [{"name": "a"}]}}, {"serviceAccount": {"create": False}}])
def test_an_installation_does_not_wait_for_a_pull_secret_that_the_parent_chart_creates(
    values: dict[str, Any], tmp_path: Path
) -> None:
    def events(objects: list[Object]) -> set[str]:
        return {each["metadata"]["annotations"]["helm.sh/hook"] for each in of_kind(objects, "Job")}

    assert events(render(values)) == {"pre-install,pre-upgrade,pre-rollback"}
    within = render_within(tmp_path, {"wampha": values}, "wampha")
    assert events(within) == {"pre-upgrade,pre-rollback"}
    phases = [
        (each["kind"], (each["metadata"].get("annotations") or {}).get("argocd.argoproj.io/hook")) for each in within
    ]
    assert {each for each in phases if each[1]} == {("Job", "Sync"), ("Secret", "Sync")}


def test_no_volume_can_keep_the_check_from_starting() -> None:
    volumes = [
        {"name": "claim", "persistentVolumeClaim": {"claimName": "in-use"}},
        {"name": "map", "configMap": {"name": "later"}},
        {"name": "both", "projected": {"sources": [{"secret": {"name": "later"}}]}},
    ]
    mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes]
    (job,) = of_kind(render({"extraVolumes": volumes, "extraVolumeMounts": mounts}), "Job")
    found = {each.pop("name"): each for each in job["spec"]["template"]["spec"]["volumes"]}
    assert found["claim"] == {"emptyDir": {}} and found["map"]["configMap"]["optional"]
    assert found["both"]["projected"]["sources"][0]["secret"]["optional"]


def test_the_check_can_be_turned_off() -> None:
    assert not of_kind(render({"configCheck": {"enabled": False}}), "Job")
