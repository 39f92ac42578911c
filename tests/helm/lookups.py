"""A read-only Kubernetes API with objects that the test supplies, for the chart's `lookup` calls."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final
from urllib.parse import urlsplit

from tests.helm.charts import NAMESPACE, RELEASE, render
from tests.helm.pods import Object

OLDEST: Final = "v1.30.0"  # oldest version that the chart allows
# Group and version -> (plural, kind) of each resource.
RESOURCES: Final[dict[str, list[tuple[str, str]]]] = {
    "v1": [
        ("pods", "Pod"),
        ("persistentvolumeclaims", "PersistentVolumeClaim"),
        ("services", "Service"),
        ("configmaps", "ConfigMap"),
        ("secrets", "Secret"),
        ("serviceaccounts", "ServiceAccount"),
    ],
    "apps/v1": [("statefulsets", "StatefulSet")],
    "autoscaling/v2": [("horizontalpodautoscalers", "HorizontalPodAutoscaler")],
    "policy/v1": [("poddisruptionbudgets", "PodDisruptionBudget")],
    "networking.k8s.io/v1": [("networkpolicies", "NetworkPolicy"), ("ingresses", "Ingress")],
}
ACCOUNT: Final[Object] = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"}}


def upgrade(values: dict[str, Any], found: list[Object], version: str = OLDEST) -> list[Object]:
    """Render an upgrade for a cluster in which the release already has the objects `found`."""
    owned = {"meta.helm.sh/release-name": RELEASE, "meta.helm.sh/release-namespace": NAMESPACE}
    for each in found:
        each["metadata"]["annotations"] = {**each["metadata"].get("annotations", {}), **owned}
    with cluster([ACCOUNT, *found], NAMESPACE, version) as url:
        return render(values, url=url)


@contextmanager
def cluster(
    objects: list[Object], namespace: str, kubernetes: str = OLDEST, *, further: tuple[str, ...] = ()
) -> Iterator[str]:
    """Serve `objects` in `namespace` as this Kubernetes version, with any `further` APIs. Yield the URL."""
    plurals = {kind: plural for kinds in RESOURCES.values() for plural, kind in kinds}
    found = {
        f"{_root(each['apiVersion'])}/namespaces/{namespace}/{plurals[each['kind']]}/{each['metadata']['name']}": each
        for each in objects
    }
    sets = [each for each in objects if each["kind"] == "StatefulSet"]
    listed = {"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": sets}
    found[f"/apis/apps/v1/namespaces/{namespace}/statefulsets"] = listed

    class Handler(_Handler):
        answers: Final = {**_discovery(kubernetes, {**RESOURCES, **{version: [] for version in further}}), **found}

    server = _Server(("127.0.0.1", 0), Handler)
    thread = threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True)
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_address[1]}"
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


class _Server(ThreadingHTTPServer):
    request_queue_size = 64  # Helm requests all groups at once; a full backlog delays it by seconds


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    answers: dict[str, Any]

    def do_GET(self) -> None:
        path = urlsplit(self.path).path
        if path in self.answers:
            self._answer(200, self.answers[path])
        else:
            status = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
            self._answer(404, {**status, "message": f"{path} not found"})

    def _refuse(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        self._answer(405, {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "MethodNotAllowed"})

    do_POST = do_PUT = do_PATCH = do_DELETE = _refuse  # noqa: N815 - http.server's names

    def _answer(self, code: int, body: Any) -> None:
        content = json.dumps(body).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: Any) -> None:
        """Suppress the request log."""


def _root(version: str) -> str:
    return f"/apis/{version}" if "/" in version else f"/api/{version}"


def _discovery(kubernetes: str, resources: dict[str, list[tuple[str, str]]]) -> dict[str, Any]:
    groups = [
        {"name": version.split("/")[0], "versions": [said], "preferredVersion": said}
        for version in resources
        if "/" in version
        for said in [{"groupVersion": version, "version": version.split("/")[1]}]
    ]
    lists = {
        _root(version): {
            "kind": "APIResourceList",
            "apiVersion": "v1",
            "groupVersion": version,
            "resources": [
                {
                    "name": plural,
                    "singularName": kind.lower(),
                    "namespaced": True,
                    "kind": kind,
                    "verbs": ["get", "list"],
                }
                for plural, kind in kinds
            ],
        }
        for version, kinds in resources.items()
    }
    # Helm leaves field validation to the server if every PATCH operation advertises it.
    validating = {
        f"/openapi/v3{_root(version)}": {
            "openapi": "3.0.0",
            "info": {"title": "answers", "version": "1"},
            "paths": {f"{_root(version)}/{plural}/{{name}}": _patch(version, kind) for plural, kind in kinds},
        }
        for version, kinds in resources.items()
    }
    return {
        "/openapi/v3": {
            "paths": {
                _root(version)[1:]: {"serverRelativeURL": f"/openapi/v3{_root(version)}"} for version in resources
            }
        },
        **validating,
        "/version": {
            **dict(zip(("major", "minor"), kubernetes[1:].split("."), strict=False)),
            "gitVersion": kubernetes,
        },
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "apiVersion": "v1", "groups": groups},
        **lists,
    }


def _patch(version: str, kind: str) -> dict[str, Any]:
    group, _, name = version.rpartition("/")
    parameters = [{"name": each, "in": "query", "schema": {"type": "string"}} for each in ("fieldValidation", "dryRun")]
    of = {"group": group, "version": name, "kind": kind}
    return {"patch": {"x-kubernetes-group-version-kind": of, "responses": {}, "parameters": parameters}}
