"""Services, ingresses, routes, disruption budgets and network policies."""

from typing import Any

import pytest

from tests.helm.workloads import BACKUP_CONFIG, pod_templates
from tests.support.helm import REQUIRED, Objects, helm, render

pytestmark = pytest.mark.cluster

_ROUTE = {"enabled": True, "parentRefs": [{"name": "public"}], "hostnames": ["a.test"]}
_BALANCER = {
    "type": "LoadBalancer",
    "loadBalancerClass": "a.test/balancer",
    "loadBalancerSourceRanges": ["10.0.0.0/8"],
    "externalTrafficPolicy": "Local",
}
_APP = {"app": "shop"}
_PROMETHEUS = {"app.kubernetes.io/name": "prometheus"}


@pytest.fixture(scope="module")
def objects() -> Objects:
    return render(
        frontend={
            "tls": False,
            "httpRoute": _ROUTE | {"requestTimeout": ""},
            "ingress": {"enabled": True, "host": "a.test", "tls": False},
        },
        s3={
            "replicas": 1,
            "service": _BALANCER | {"port": 443, "nodePort": 30741, "labels": {"a": "b"}},
            "httpRoute": _ROUTE | {"caConfigMap": "ca"},
            "ingress": {"enabled": True, "host": "a.test", "extraHosts": ["b.test"]},
        },
        webdav={"httpRoute": _ROUTE, "ingress": {"enabled": True}},
        prometheus={"enabled": True},
        csi={"enabled": True},
        members={"config": BACKUP_CONFIG},
        backup={"enabled": True, "restorePod": True, "claimName": "backups"},
        networkPolicy={"enabled": True, "clients": [{"podSelector": {"matchLabels": _APP}}]},
    )


def test_service_has_the_options(objects: Objects) -> None:
    service = objects["Service", "files-raftfs-s3"]
    assert service["spec"].keys() == {*_BALANCER, "selector", "ports"}
    assert _BALANCER.items() <= service["spec"].items()
    assert service["spec"]["ports"][0]["nodePort"] == 30741
    assert service["metadata"]["labels"]["a"] == "b"


def test_ingress_has_several_hosts_or_no_tls(objects: Objects) -> None:
    ingress = objects["Ingress", "files-raftfs-s3"]["spec"]
    assert [rule["host"] for rule in ingress["rules"]] == ingress["tls"][0]["hosts"] == ["a.test", "b.test"]
    assert "tls" not in objects["Ingress", "files-raftfs-frontend"]["spec"]


def test_route_verifies_a_backend_with_tls(objects: Objects) -> None:
    [rule] = objects["HTTPRoute", "files-raftfs-s3"]["spec"]["rules"]
    [backend] = rule["backendRefs"]
    assert (backend["name"], backend["port"], rule["timeouts"]) == ("files-raftfs-s3", 443, {"request": "0s"})
    policy = objects["BackendTLSPolicy", "files-raftfs-s3"]["spec"]
    assert policy["targetRefs"] == [{"group": "", "kind": "Service", "name": "files-raftfs-s3"}]
    assert policy["validation"]["caCertificateRefs"] == [{"group": "", "kind": "ConfigMap", "name": "ca"}]
    assert ("BackendTLSPolicy", "files-raftfs-frontend") not in objects
    assert "timeouts" not in objects["HTTPRoute", "files-raftfs-frontend"]["spec"]["rules"][0]


def test_disabled_gateway_has_no_objects(objects: Objects) -> None:
    assert not [key for key in objects if "webdav" in key[1]]


def test_budgets_let_a_single_replica_go(objects: Objects) -> None:
    for name in ("files-raftfs-frontend", "files-raftfs-s3"):
        budget = objects["PodDisruptionBudget", name]["spec"]
        assert budget["selector"] == objects["Deployment", name]["spec"]["selector"]
        assert (budget["maxUnavailable"], budget["unhealthyPodEvictionPolicy"]) == (1, "AlwaysAllow")


def _selects(selector: Any, labels: dict[str, str]) -> bool:
    return bool(selector["matchLabels"].items() <= labels.items())


def _admits(objects: Objects, source: dict[str, str], target: dict[str, str], port: int) -> bool:
    """Evaluate the network policies for two pods of one namespace."""
    policies = [one["spec"] for (kind, _), one in objects.items() if kind == "NetworkPolicy"]
    applied = [policy for policy in policies if _selects(policy["podSelector"], target)]
    for policy in applied:
        for rule in policy.get("ingress", ()):
            is_listed = "from" not in rule or any(_selects(peer["podSelector"], source) for peer in rule["from"])
            if is_listed and port == rule["ports"][0]["port"]:
                return True
    return not applied


def test_network_policy_admits_what_the_chart_needs(objects: Objects) -> None:
    pods = {name: template["metadata"]["labels"] for name, template in pod_templates(objects)}
    member = pods["files-raftfs"]
    for name, labels in pods.items():
        assert _admits(objects, labels, member, 7401), name
        assert _admits(objects, labels, member, 7411) == (name == "files-raftfs"), name
        assert not _admits(objects, _APP, labels, 7401), name
    assert _admits(objects, _PROMETHEUS, member, 7401)
    for name, port in (("files-raftfs-frontend", 7400), ("files-raftfs-s3", 7410)):
        admitted = [_admits(objects, source, pods[name], port) for source in (_APP, _PROMETHEUS, {"app": "other"})]
        assert admitted == [True, True, False], name


def test_new_keys_may_be_absent() -> None:
    """`helm upgrade --reuse-values` from 0.2.0 has none of them."""
    absent = dict.fromkeys(["affinity", "topologySpreadConstraints"])
    ingress = {"enabled": True, "host": "a.test", "tls": None, "extraHosts": None, "labels": None}
    objects = render(
        **dict.fromkeys(["commonLabels", "commonAnnotations", "serviceAccount", "assignedUserIds"]),
        **dict.fromkeys(["podSecurityContext", "containerSecurityContext", "nameOverride", "fullnameOverride"]),
        members=absent,
        frontend=absent | {"httpRoute": None, "ingress": ingress},
        podDisruptionBudget={"gateways": None},
        networkPolicy={"enabled": True, "clients": None, "memberClients": None, "scrapers": None},
    )
    assert objects["StatefulSet", "files-raftfs"]["spec"]["template"]["spec"]["securityContext"]["runAsUser"] == 7400
    assert objects["Ingress", "files-raftfs-frontend"]["spec"]["tls"]
    assert ("PodDisruptionBudget", "files-raftfs-frontend") in objects
    assert "from" not in objects["NetworkPolicy", "files-raftfs-s3"]["spec"]["ingress"][0]


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"s3": {"httpRoute": _ROUTE}}, "s3.httpRoute.caConfigMap is required"),
        ({"s3": {"httpRoute": _ROUTE | {"hostnames": []}}}, "s3.httpRoute.hostnames is required"),
        # Kubernetes would drop the unknown field, and the empty selector would admit every namespace.
        ({"networkPolicy": {"clients": [{"namespaceSelector": {"team": "a"}}]}}, "team"),
    ],
)
def test_invalid_values_are_named(values: dict[str, Any], message: str) -> None:
    done = helm("template", values=REQUIRED | values)
    assert done.returncode != 0
    assert message in done.stderr
