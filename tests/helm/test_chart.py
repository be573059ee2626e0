"""The rendered Helm chart, checked with the real configuration models and command line."""

import base64
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import typer
import yaml

import raftfs
from raftfs import limits
from raftfs.common.net import certificates
from raftfs.config import AuthConfig, FrontendConfig, NodeConfig, RaftTimes
from raftfs.config_warnings import find_frontend_warnings, find_node_warnings
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin import kubernetes
from raftfs_cli.commands.servers import node_and_frontend, s3, webdav
from raftfs_cli.kubernetes.secrets import CHART_MEMBERS_MAX, build_secrets
from raftfs_cli.provisioning.apply_file import ApplyFile, DirectorySpec, KeySpec
from tests.support.alert_rules import ALERTS_FILE, check_outage_alert
from tests.support.helm import CHART, REQUIRED, Objects, helm, render
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

ODD_PATH = '/uploads/a "b" \\ <ü>: #c'
EVERYTHING: dict[str, Any] = {
    "members": {
        "replicas": 5,
        "spread": "preferred",
        "config": {"times": {"heartbeat_ms": 100}, "auth": {"requests_per_s": 7}, "auto_switch": False},
        "podLabels": {"team": "a"},
    },
    "frontend": {"ingress": {"enabled": True, "host": "files.example.org"}},
    "s3": {"ingress": {"enabled": True, "host": "s3.example.org"}, "extraArgs": ["--region=eu-central-1"]},
    "webdav": {"enabled": True},
    "prometheus": {"enabled": True},
    "csi": {"enabled": True},
    "apply": {
        "settings": {"history_age_s": 86400},
        "directories": [
            {"path": "/uploads", "quota_bytes": 50_000_000_000, "versioning": False},
            {"path": ODD_PATH, "rules": [{"id": "old", "expire": "7d", "tags": {"a.b c": "d"}}]},
        ],
        "keys": [
            {"id": "app", "grants": ["writer:/uploads"]},
            {"id": "a@b", "grants": [], "secretKeyRef": {"name": "elsewhere", "key": "password"}},
        ],
        "users": [{"id": "ann", "policies": ["readonly"]}],
        "service_accounts": [{"id": "job", "parent": "ann"}],
    },
}
PLAIN: dict[str, Any] = {
    "ipv6": True,
    "members": {"replicas": 1},
    "frontend": {"tls": False},
    "s3": {"tls": False, "ingress": {"enabled": True, "host": "s3.example.org"}},
}
VALUE_SETS = {"default": {}, "everything": EVERYTHING, "plain": PLAIN}


@pytest.fixture(scope="module")
def rendered() -> dict[str, Objects]:
    return {name: render(**values) for name, values in VALUE_SETS.items()}


@pytest.fixture(params=VALUE_SETS)
def objects(request: pytest.FixtureRequest, rendered: dict[str, Objects]) -> Objects:
    return rendered[request.param]


def pods(objects: Objects) -> Iterator[tuple[str, Any]]:
    """Yield the name and pod spec of each workload, except the privileged CSI node plugin."""
    for (kind, name), one in objects.items():
        if kind in ("StatefulSet", "Deployment", "Job"):
            yield name, one["spec"]["template"]["spec"]


def containers(pod: Any) -> list[Any]:
    return [*pod.get("initContainers", ()), *pod["containers"]]


def config_file(objects: Objects, component: str, folder: Path) -> Path:
    if component == "frontend":
        name = "frontend.toml"
        template = objects["Deployment", "files-raftfs-frontend"]["spec"]["template"]
        text = template["metadata"]["annotations"][f"raftfs/{name}"]
    else:
        [(name, text)] = objects["ConfigMap", f"files-raftfs-{component}"]["data"].items()
    (folder / name).write_text(text)
    return folder / name


@pytest.mark.parametrize("name", VALUE_SETS)
def test_lint(name: str) -> None:
    done = helm("lint", "--strict", values=REQUIRED | VALUE_SETS[name])
    assert done.returncode == 0, done.stdout + done.stderr


def test_configurations_are_valid_and_secure(objects: Objects, tmp_path: Path) -> None:
    replicas = objects["StatefulSet", "files-raftfs"]["spec"]["replicas"]
    for number in range(replicas):
        node = NodeConfig.load(config_file(objects, "members", tmp_path), id=f"files-raftfs-{number}")
        assert (len(node.members), node.insecure, find_node_warnings(node)) == (replicas, False, [])
        assert node.me.peer == f"files-raftfs-{number}.files-raftfs-members.team.svc:7411"
        assert node.auth is not None
        assert (node.auth.root_tokens, node.auth.frontends) == ([], ["files-raftfs-frontend"])
    frontend = FrontendConfig.load(config_file(objects, "frontend", tmp_path))
    assert (frontend.nodes, find_frontend_warnings(frontend)) == ([member.url for member in node.members], [])
    scheme = objects["Service", "files-raftfs-frontend"]["spec"]["ports"][0]["name"]
    assert (scheme == "https") == (frontend.tls is not None) == (not frontend.insecure)
    ApplyFile.load(config_file(objects, "setup", tmp_path))


def test_values_keep_their_types(rendered: dict[str, Objects], tmp_path: Path) -> None:
    objects = rendered["everything"]
    node = NodeConfig.load(config_file(objects, "members", tmp_path), id="files-raftfs-4")
    assert node.auth is not None
    assert (node.times.heartbeat_ms, node.auth.requests_per_s, node.auto_switch) == (100, 7, False)
    assert FrontendConfig.load(config_file(objects, "frontend", tmp_path)).public_url == "https://files.example.org"
    store = ApplyFile.load(config_file(objects, "setup", tmp_path))
    bucket, odd = store.directories
    assert (bucket.quota_bytes, bucket.versioning, store.settings.history_age_s) == (50_000_000_000, False, 86400)
    assert (odd.path, odd.rules[0].tags) == (ODD_PATH, {"a.b c": "d"})
    [job] = [pod for name, pod in pods(objects) if "-setup-" in name]
    sources = {one["name"]: one.get("valueFrom") for one in job["containers"][0]["env"]}
    assert [sources[key.secret_env]["secretKeyRef"] for key in store.keys] == [
        {"name": "files", "key": "app.secret"},
        {"name": "elsewhere", "key": "password"},
    ]


def test_commands_parse(objects: Objects) -> None:
    program = typer.Typer()
    groups = {
        "node": node_and_frontend.node_app,
        "frontend": node_and_frontend.frontend_app,
        "s3": s3.app,
        "webdav": webdav.app,
        "kubernetes": kubernetes.app,
    }
    for name, group in groups.items():
        program.add_typer(group, name=name)
    root: Any = typer.main.get_command(program)
    lines = [container.get("command", []) for _, pod in pods(objects) for container in containers(pod)]
    lines = [words for words in lines if words[1:] and words[1] in groups]
    assert len(lines) >= 5
    try:
        for _, group_name, command, *arguments in lines:
            root.commands[group_name].commands[command].make_context(command, arguments)
    finally:
        connection.clear_recorded_options()


def test_pods_meet_the_restricted_standard(objects: Objects) -> None:
    for name, pod in pods(objects):
        assert pod["securityContext"]["runAsNonRoot"], name
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}, name
        assert not pod.keys() & {"hostNetwork", "hostPID", "hostIPC"}, name
        for volume in pod["volumes"]:
            assert volume.keys() <= {"name", "configMap", "secret", "emptyDir", "projected"}, name
        for container in containers(pod):
            assert container["securityContext"] == {
                "allowPrivilegeEscalation": False,
                "readOnlyRootFilesystem": True,
                "capabilities": {"drop": ["ALL"]},
            }, name


def test_the_secrets_command_provides_all_that_the_chart_uses(objects: Objects, tmp_path: Path) -> None:
    assert "Secret" not in {kind for kind, _ in objects}
    items = build_secrets(tmp_path, "files", "team", [], ["app"], lambda path: None)["items"]
    secrets = {one["metadata"]["name"]: one["data"] for one in items}
    for _, pod in pods(objects):
        for source in [volume["secret"] for volume in pod["volumes"] if "secret" in volume]:
            assert {item["key"] for item in source.get("items", ())} <= secrets[source["secretName"]].keys()
        for word in [word for container in containers(pod) for word in container.get("command", ())]:
            if word.startswith("/etc/raftfs/tokens/"):
                assert Path(word.partition("=")[0]).name in secrets["files"]

    def names(component: str) -> tuple[str, ...]:
        (tmp_path / "tls.crt").write_bytes(base64.b64decode(secrets[f"files-{component}-tls"]["tls.crt"]))
        return certificates.read(tmp_path / "tls.crt")[0].names

    for member in NodeConfig.load(config_file(objects, "members", tmp_path), id="files-raftfs-0").members:
        assert {member.id, str(urlsplit(member.url).hostname).replace(member.id, "*", 1)} <= {*names("members")}
        assert member.id not in {*names("frontend"), *names("s3"), *names("webdav")}
    for (kind, name), one in objects.items():
        if kind == "PodMonitor":
            [endpoint] = one["spec"]["podMetricsEndpoints"]
            component = name.rpartition("-")[2]
            assert endpoint["tlsConfig"]["serverName"] in names(component)
            assert ("params" in endpoint) == (component in ("s3", "webdav"))
    assert {"files-raftfs-frontend", "files-raftfs-frontend.team.svc"} <= {*names("frontend")}


def test_growing_restarts_no_member_but_a_setting_does(rendered: dict[str, Objects]) -> None:
    def stateful_set(objects: Objects) -> Any:
        return objects["StatefulSet", "files-raftfs"]["spec"]

    three = stateful_set(rendered["default"])
    assert stateful_set(render(members={"replicas": 5})) == three | {"replicas": 5}
    assert stateful_set(render(members={"config": {"log_level": "DEBUG"}}))["template"] != three["template"]


def test_the_marker_outlives_the_release_and_the_volumes(objects: Objects, tmp_path: Path) -> None:
    marker = objects["ConfigMap", "files-raftfs-formed"]
    assert "data" not in marker
    assert marker["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
    pod = dict(pods(objects))["files-raftfs"]
    [volume] = [one["name"] for one in pod["volumes"] if one.get("configMap") == {"name": "files-raftfs-formed"}]
    [folder] = [one["mountPath"] for one in pod["containers"][0]["volumeMounts"] if one["name"] == volume]
    node = NodeConfig.load(config_file(objects, "members", tmp_path), id="files-raftfs-0")
    assert node.formed_marker == Path(folder, "identity")


def test_ingress_uses_the_protocol_of_its_back_end(rendered: dict[str, Objects]) -> None:
    for values, protocol in ("everything", "HTTPS"), ("plain", "HTTP"):
        annotations = rendered[values]["Ingress", "files-raftfs-s3"]["metadata"]["annotations"]
        assert annotations["nginx.ingress.kubernetes.io/backend-protocol"] == protocol
        assert annotations["nginx.ingress.kubernetes.io/proxy-body-size"] == "0"


def test_workers_follow_the_setting_or_the_limits_or_the_requests(rendered: dict[str, Objects]) -> None:
    def variables(objects: Objects, kind: str) -> list[Any]:
        found: list[Any] = dict(pods(objects))[f"files-raftfs-{kind}"]["containers"][0]["env"]
        return found

    name = {"name": "RAFTFS_WORKERS"}
    per_core = {"resourceFieldRef": {"resource": "requests.cpu", "divisor": "1"}}
    assert variables(rendered["default"], "s3") == [name | {"valueFrom": per_core}]
    extra = {"name": "TZ", "value": "UTC"}
    objects = render(
        frontend={"workers": 3, "extraEnv": [extra]},
        # After `helm upgrade --reuse-values` from an earlier release, there is no value `workers`.
        s3={"workers": None, "resources": {"limits": {"memory": "2Gi"}}},
        webdav={"enabled": True, "workers": None, "resources": None},
    )
    assert variables(objects, "frontend") == [name | {"value": "3"}, extra]
    assert variables(objects, "s3") == [name | {"value": "0"}]
    assert variables(objects, "webdav") == [name | {"value": "1"}]


def test_alerts_are_those_of_the_repository(rendered: dict[str, Objects]) -> None:
    alerts = yaml.safe_load(ALERTS_FILE.read_text())
    (outage,) = (rule for rule in alerts["groups"][0]["rules"] if rule["alert"] == "RaftfsNoNodeAnswers")
    rules = rendered["everything"]["PrometheusRule", "files-raftfs"]["spec"]["groups"][0]["rules"]
    (outage["expr"],) = (rule["expr"] for rule in rules if rule["alert"] == outage["alert"])  # see the next test
    assert rendered["everything"]["PrometheusRule", "files-raftfs"]["spec"] == alerts
    assert (ROOT / "deploy/helm/raftfs/files/alerts.yml").read_text() == ALERTS_FILE.read_text()


def test_outage_alert_lasts_while_the_pods_are_gone(rendered: dict[str, Objects], tmp_path: Path) -> None:
    objects = rendered["everything"]
    monitor = next(found for (kind, _), found in objects.items() if kind == "PodMonitor")
    relabelings = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"]
    (cluster,) = (one["replacement"] for one in relabelings if one["targetLabel"] == "cluster")
    check_outage_alert(tmp_path, objects["PrometheusRule", "files-raftfs"]["spec"], cluster, gone_minutes=3000)


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"image": {}}, "image.repository is required"),
        ({"secretName": ""}, "secretName is required"),
        ({"replicaCount": 5}, "replicaCount"),
        ({"members": {"replicas": 2}}, "replicas"),
        ({"s3": {"workers": 65}}, "workers"),
        ({"members": {"config": {"insecure": True}}}, "insecure"),
        ({"apply": {"directories": [{"path": "/a", "quota": 1}]}}, "quota"),
        ({"s3": {"ingress": {"enabled": True}}}, "s3.ingress.host is required"),
    ],
)
def test_invalid_values_are_named(values: dict[str, Any], message: str) -> None:
    done = helm("template", values=REQUIRED | values)
    assert done.returncode != 0
    assert message in done.stderr


def test_schema_and_version_follow_the_program() -> None:
    def keys(schema: Any, *path: str) -> set[str]:
        schema = schema.get("items", schema)
        return keys(schema["properties"][path[0]], *path[1:]) if path else set(schema["properties"])

    schema = json.loads((CHART / "values.schema.json").read_text())
    fixed = {"id", "cluster_id", "data_dir", "members", "formed_marker", "insecure"}
    fixed |= {
        "client_listen",
        "peer_listen",
        "client_tls",
        "peer_tls",
        "listen",
        "nodes",
        "tls",
        "nodes_tls",
        "workers",
    }
    assert keys(schema, "members", "config") == NodeConfig.model_fields.keys() - fixed
    assert keys(schema, "members", "config", "auth") == AuthConfig.model_fields.keys() - {"frontends"}
    assert keys(schema, "members", "config", "times") == RaftTimes.model_fields.keys()
    assert keys(schema, "frontend", "config") == FrontendConfig.model_fields.keys() - fixed
    assert keys(schema, "apply") == ApplyFile.model_fields.keys()
    assert keys(schema, "apply", "directories") == DirectorySpec.model_fields.keys()
    assert keys(schema, "apply", "keys") ^ KeySpec.model_fields.keys() == {"secretKeyRef", "secret_env", "secret_file"}
    assert max(schema["properties"]["members"]["properties"]["replicas"]["enum"]) == CHART_MEMBERS_MAX
    for component in (schema["properties"]["frontend"], schema["definitions"]["gateway"]):
        assert component["properties"]["workers"]["maximum"] == limits.WORKERS_MAX
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == raftfs.__version__
