"""Client access to the chart's nodes, and platform differences: ports, routes, meshes and OpenShift."""

from __future__ import annotations

from typing import Any, Final

import pytest
import yaml

from tests.helm.charts import NAMESPACE, OPEN, Refused, notes, render
from tests.helm.lookups import cluster
from tests.helm.pods import Object, configuration, find, of_kind
from tests.support.releases import ROOT

ANYBODY: Final = {"anonymous": {"role": "anonymous"}}
ROUTE: Final = {"enabled": True, "parentRefs": [{"name": "gateway"}]}


def ports(objects: list[Object]) -> dict[str, Any]:
    return {port["name"]: port for port in find(objects, "Service", "router-wampha")["spec"]["ports"]}


@pytest.mark.parametrize(
    "way",
    [
        {"service": {"type": "LoadBalancer"}},
        {"service": {"type": "NodePort"}},
        {"ingress": {"enabled": True}},
        {"httpRoute": ROUTE},
    ],
    ids=str,
)
def test_anonymous_clients_from_outside_need_a_stated_role(way: dict[str, Any]) -> None:
    with pytest.raises(Refused, match=r"listeners.wamp.auth.anonymous.role=anonymous"):
        render(way)
    assert configuration(render({**way, **OPEN})) == configuration(render({}))


def test_a_listener_without_the_default_role_needs_no_statement() -> None:
    ticket = {"principals": {"ann": {"ticket": "a long ticket", "role": "anonymous"}}}
    outside = {"service": {"type": "LoadBalancer"}}
    render({**outside, "listeners": {"wamp": {"auth": {"anonymous": {"enabled": False}, "ticket": ticket}}}})
    render({"listeners": {"web": {"port": 8090, "auth": ANYBODY}}, "ingress": {"enabled": True, "listener": "web"}})
    dynamic = {"anonymous": {"type": "dynamic", "authenticator": "com.example.admit"}}
    assert (
        configuration(render({**outside, "listeners": {"wamp": {"auth": dynamic}}}))["listeners"][0]["auth"] == dynamic
    )


def test_the_service_port_can_differ_from_the_pod_port() -> None:
    """Many firewalls allow only port 443, which a non-root pod cannot open."""
    values = {"listeners": {"wamp": {"servicePort": 443, "auth": ANYBODY}}, "httpRoute": ROUTE}
    objects = render(values)
    assert (ports(objects)["wamp"]["port"], ports(objects)["wamp"]["targetPort"]) == (443, "wamp")
    assert configuration(objects)["listeners"] == [{"endpoint": "tcp:8080", "auth": ANYBODY}]
    assert of_kind(objects, "HTTPRoute")[0]["spec"]["rules"][0]["backendRefs"][0]["port"] == 443
    told = notes(values)
    assert "svc.cluster.local:443/ws" in told and "port-forward service/router-wampha 8080:443\n" in told


def test_two_listeners_do_not_share_a_port_of_the_service() -> None:
    more = {"port": 8090, "servicePort": 8080, "auth": ANYBODY}
    with pytest.raises(Refused, match=r"and so does listeners.more; give one of them another servicePort"):
        render({"listeners": {"more": more}})


def test_app_protocol_is_set_on_the_service() -> None:
    objects = render({"listeners": {"wamp": {"appProtocol": "kubernetes.io/ws"}}})
    assert ports(objects)["wamp"]["appProtocol"] == "kubernetes.io/ws"
    assert "appProtocol" not in ports(render({}))["wamp"]
    assert configuration(objects)["listeners"] == configuration(render({}))["listeners"]


def test_routes_support_any_path_and_prefix_matching() -> None:
    objects = render(
        {
            **OPEN,
            "ingress": {"enabled": True, "path": "/app", "pathType": "Prefix"},
            "httpRoute": {**ROUTE, "path": "/app", "pathType": "PathPrefix"},
        }
    )
    (ingress,), (route,) = of_kind(objects, "Ingress"), of_kind(objects, "HTTPRoute")
    path = ingress["spec"]["rules"][0]["http"]["paths"][0]
    assert (path["path"], path["pathType"]) == ("/app", "Prefix")
    assert route["spec"]["rules"][0]["matches"] == [{"path": {"type": "PathPrefix", "value": "/app"}}]
    assert ingress["metadata"]["annotations"]["projectcontour.io/websocket-routes"] == "/app"


def test_a_route_can_do_without_the_field_that_gke_refuses() -> None:
    def rule(route: dict[str, Any]) -> Any:
        return of_kind(render({**OPEN, "httpRoute": {**ROUTE, **route}}), "HTTPRoute")[0]["spec"]["rules"][0]

    assert rule({})["timeouts"] == {"request": "0s", "backendRequest": "0s"}
    assert "timeouts" not in rule({"timeout": ""})


def test_a_route_to_a_listener_that_is_switched_off_is_refused() -> None:
    listeners = {"wamp": {"enabled": False}, "web": {"port": 8090, "auth": ANYBODY}}
    with pytest.raises(Refused, match=r"ingress.listener is .wamp., which is not enabled"):
        render({"listeners": listeners, "ingress": {"enabled": True}})


@pytest.mark.parametrize("gone", [None, {"enabled": False}], ids=["null", "off"])
def test_helm_test_and_the_notes_use_an_enabled_listener(gone: Any) -> None:
    values = {"listeners": {"wamp": gone, "web": {"port": 8090, "auth": ANYBODY}}}
    (pod,) = of_kind(render(values), "Pod")
    first = pod["spec"]["containers"][0]["env"][0]["value"]
    assert first == "ws://router-wampha-0.router-wampha-peers.infra.svc.cluster.local:8090/ws"
    assert "port-forward service/router-wampha 8090\n" in notes(values)


def test_a_public_ca_is_asked_only_for_public_names() -> None:
    """Let's Encrypt issues no certificates for cluster-internal service names."""

    def names(**how: Any) -> Any:
        certificates = {"enabled": True, "issuerRef": {"name": "letsencrypt"}, **how}
        (certificate,) = of_kind(render({"tls": {"enabled": True, "certManager": certificates}}), "Certificate")
        return certificate["spec"]["dnsNames"]

    assert names(serviceNames=False, dnsNames=["wamp.example.org"]) == ["wamp.example.org"]
    assert "router-wampha.infra.svc" in names()
    with pytest.raises(Refused, match="the certificate has no name"):
        names(serviceNames=False)


def test_external_issuers_are_accepted() -> None:
    issuer = {"name": "pca", "kind": "AWSPCAClusterIssuer", "group": "awspca.cert-manager.io"}
    objects = render({"peerTls": {"certManager": {"enabled": True, "issuerRef": issuer}}})
    assert of_kind(objects, "Certificate")[0]["spec"]["issuerRef"] == issuer


def test_observers_scale_on_the_cpu_of_the_router_container() -> None:
    """Kubernetes has no pod CPU utilization if one container, such as a mesh sidecar, requests no CPU."""
    objects = render({"observers": {"autoscaling": {"enabled": True}}})
    (metric,) = of_kind(objects, "HorizontalPodAutoscaler")[0]["spec"]["metrics"]
    observers = find(objects, "StatefulSet", "router-wampha-observer")["spec"]["template"]["spec"]
    (router,) = [each for each in observers["containers"] if each["name"] == metric["containerResource"]["container"]]
    assert router["resources"]["requests"]["cpu"]


def test_the_network_policy_accepts_extra_ingress_and_egress_rules() -> None:
    """A mesh redirects all connections to its own port, and connects to its control plane."""
    rule = {"ports": [{"port": 4143, "protocol": "TCP"}]}
    (policy,) = of_kind(render({"networkPolicy": {"extraIngress": [rule], "extraEgress": [rule]}}), "NetworkPolicy")
    assert policy["spec"]["ingress"][-1] == policy["spec"]["egress"][-1] == rule


def test_the_sidecar_example_has_a_voters_variables_and_mounts_and_passes_the_network_policy() -> None:
    objects = render(yaml.safe_load((ROOT / "examples/observer/values.yaml").read_text()))
    template = yaml.safe_load((ROOT / "examples/observer/sidecar.yaml").read_text())["spec"]["template"]
    (observer,) = template["spec"]["initContainers"]
    (voters,) = of_kind(objects, "StatefulSet")
    (voter,) = voters["spec"]["template"]["spec"]["containers"]
    for section, key in (("env", "name"), ("volumeMounts", "mountPath")):
        assert {each[key] for each in voter[section]} <= {each[key] for each in observer[section]}
    (policy,) = of_kind(objects, "NetworkPolicy")
    (port,) = (each["containerPort"] for each in voter["ports"] if each["name"] == "peers")
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        rule = policy["spec"][direction][-1]
        assert rule[peers][0]["podSelector"]["matchLabels"].items() <= template["metadata"]["labels"].items()
        assert rule["ports"] == [{"port": port, "protocol": "TCP"}]


def test_a_service_can_be_dual_stack() -> None:
    objects = render({"ipv6": True, "service": {"ipFamilyPolicy": "PreferDualStack"}})
    assert find(objects, "Service", "router-wampha")["spec"]["ipFamilyPolicy"] == "PreferDualStack"


# ---- pod users and groups


def pod(values: dict[str, Any], *further: str) -> Any:
    with cluster([], NAMESPACE, further=further) as url:
        (voters,) = of_kind(render(values, url=url), "StatefulSet")
    return voters["spec"]["template"]["spec"]


def modes(spec: Any) -> set[int]:
    return {volume["secret"]["defaultMode"] for volume in spec["volumes"] if "secret" in volume}


def test_openshift_chooses_user_and_group() -> None:
    """OpenShift rejects pods whose user or group is outside their namespace's range."""
    there = pod({}, "security.openshift.io/v1")
    assert not {"runAsUser", "runAsGroup", "fsGroup"} & there["securityContext"].keys()
    assert there["securityContext"]["runAsNonRoot"] and modes(there) == {0o444}
    elsewhere = pod({})
    assert elsewhere["securityContext"]["fsGroup"] == 10001 and modes(elsewhere) == {0o440}
    own = pod({"podSecurityContext": {"runAsUser": 7, "fsGroup": 7}}, "security.openshift.io/v1")
    assert (own["securityContext"]["runAsUser"], own["securityContext"]["fsGroup"]) == (7, 7)


def test_secrets_can_be_read_by_pods_without_a_group() -> None:
    assert modes(pod({"podSecurityContext": {"fsGroup": None}})) == {0o444}
