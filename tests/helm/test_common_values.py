"""The values that every chart has, and copies of the chart."""

import base64
import shutil
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs.common.net import certificates
from raftfs_cli.kubernetes.secrets import build_secrets
from tests.helm.workloads import BACKUP_CONFIG, pod_templates
from tests.support.helm import CHART, REQUIRED, Objects, helm, render
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

_DIGEST = "sha256:" + "0" * 64
_ZONES = {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"}
_AVOID_DATABASES = {"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "database"}}}
_REQUIRED_RULES = "requiredDuringSchedulingIgnoredDuringExecution"
_ALL_PARTS: dict[str, Any] = {
    "webdav": {"enabled": True},
    "prometheus": {"enabled": True},
    "csi": {"enabled": True, "existingDirectories": [{"name": "media", "path": "/media"}]},
    "backup": {"enabled": True, "restorePod": True, "claimName": "backups"},
}
_CUSTOM: dict[str, Any] = _ALL_PARTS | {
    "image": {"repository": "localhost/raftfs", "digest": _DIGEST},
    "nameOverride": "storage",
    "fullnameOverride": "store",
    "commonLabels": {"team": "a", "app.kubernetes.io/component": "ignored"},
    "commonAnnotations": {"owner": "a", "helm.sh/resource-policy": "other"},
    "serviceAccount": {"create": True, "annotations": {"role": "b"}},
    "assignedUserIds": True,
    "networkPolicy": {"enabled": True},
    "members": {
        "config": BACKUP_CONFIG,
        "affinity": {"podAntiAffinity": {_REQUIRED_RULES: [_AVOID_DATABASES]}},
        "topologySpreadConstraints": [_ZONES],
    },
    "frontend": {"ingress": {"enabled": True, "host": "a.test"}, "topologySpreadConstraints": [_ZONES]},
    "s3": {"httpRoute": {"enabled": True, "parentRefs": [{"name": "a"}], "hostnames": ["b.test"], "caConfigMap": "ca"}},
}


@pytest.fixture(scope="module")
def custom() -> Objects:
    return render(**_CUSTOM)


def test_every_object_has_the_name_and_the_common_metadata(custom: Objects) -> None:
    for (kind, name), one in custom.items():
        metadata = one["metadata"]
        assert name.startswith("store") or "namespace" not in metadata, (kind, name)
        assert metadata["labels"]["team"] == metadata["annotations"]["owner"] == "a", (kind, name)
        assert metadata["labels"]["app.kubernetes.io/name"] == "storage", (kind, name)
        assert metadata["labels"]["app.kubernetes.io/component"] != "ignored", (kind, name)
    assert "files-raftfs" not in str(custom)
    assert custom["ConfigMap", "store-formed"]["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"


def test_common_labels_change_neither_immutable_fields_nor_the_mounter(custom: Objects) -> None:
    for name, template in pod_templates(custom):
        assert ("team" in template["metadata"]["labels"]) == (name != "store-csi-mounter"), name
    for key, one in custom.items():
        for field in ("selector", "volumeClaimTemplates"):
            assert "'team'" not in str(one.get("spec", {}).get(field)), key


def test_certificates_fit_the_overridden_name(custom: Objects, tmp_path: Path) -> None:
    items = build_secrets(tmp_path, "files", "team", [], [], lambda path: None, "store")["items"]
    secrets = {one["metadata"]["name"]: one["data"] for one in items}

    def names(component: str) -> set[str]:
        (tmp_path / "tls.crt").write_bytes(base64.b64decode(secrets[f"files-{component}-tls"]["tls.crt"]))
        return set(certificates.read(tmp_path / "tls.crt")[0].names)

    node = tomllib.loads(custom["ConfigMap", "store-members"]["data"]["node.toml"])
    assert node["members"][0]["peer"] == "store-0.store-members.team.svc:7411"
    assert {"store-0", "*.store-members.team.svc"} <= names("members")
    assert set(node["auth"]["frontends"]) <= names("frontend")
    assert custom["BackendTLSPolicy", "store-s3"]["spec"]["validation"]["hostname"] in names("s3")


def test_the_advised_command_has_the_overridden_name() -> None:
    done = helm("template", "files", values=REQUIRED | {"secretName": "", "nameOverride": "storage"})
    assert "--fullname files-storage | kubectl" in done.stderr
    assert "--set secretName=files\n" in done.stderr


def test_pods_leave_their_ids_to_openshift(custom: Objects) -> None:
    for name, template in pod_templates(custom):
        pod = template["spec"]
        assert pod["containers"][0]["image"].endswith(f"@{_DIGEST}"), name
        if name in ("store-csi-node", "store-csi-mounter"):  # only this account needs the privileged constraint
            assert pod["serviceAccountName"] == "store-csi-node"
            continue
        assert pod["securityContext"]["runAsNonRoot"], name
        for part in (pod, *pod.get("initContainers", ()), *pod["containers"]):
            assert not part["securityContext"].keys() & {"runAsUser", "runAsGroup", "fsGroup"}, name


def test_security_contexts_can_be_overridden() -> None:
    objects = render(
        podSecurityContext={"runAsUser": 1000680000, "runAsGroup": 0, "seccompProfile": None},
        containerSecurityContext={"readOnlyRootFilesystem": False},
        serviceAccount={"name": "existing"},
    )
    assert ("ServiceAccount", "existing") not in objects
    for name, template in pod_templates(objects):
        context = template["spec"]["securityContext"]
        assert (context["runAsUser"], context["runAsGroup"], context["fsGroup"]) == (1000680000, 0, 7400), name
        assert "seccompProfile" not in context, name
        assert template["spec"]["containers"][0]["securityContext"]["readOnlyRootFilesystem"] is False, name
        assert template["spec"]["serviceAccountName"] in ("existing", "files-raftfs-setup"), name


def test_only_hooks_do_without_the_created_account(custom: Objects) -> None:
    assert custom["ServiceAccount", "store"]["metadata"]["annotations"]["role"] == "b"
    accounts = {name: template["spec"].get("serviceAccountName") for name, template in pod_templates(custom)}
    assert accounts["store"] == accounts["store-s3"] == "store"
    for name, account in accounts.items():
        is_hook = "helm.sh/hook" in custom.get(("Job", name), {}).get("metadata", {}).get("annotations", {})
        assert account is None if is_hook else ("ServiceAccount", account) in custom, name


def test_scheduling_rules_keep_the_members_apart(custom: Objects) -> None:
    for key in (("StatefulSet", "store"), ("Deployment", "store-frontend")):
        spec = custom[key]["spec"]
        assert spec["template"]["spec"]["topologySpreadConstraints"] == [_ZONES | {"labelSelector": spec["selector"]}]
    members = custom["StatefulSet", "store"]["spec"]
    apart = {"topologyKey": "kubernetes.io/hostname", "labelSelector": members["selector"]}
    assert members["template"]["spec"]["affinity"] == {"podAntiAffinity": {_REQUIRED_RULES: [apart, _AVOID_DATABASES]}}


def test_a_packaged_copy_renders_twice_as_a_subchart(tmp_path: Path) -> None:
    copy = shutil.copytree(CHART, tmp_path / "copy", symlinks=True)
    assert not [path for path in copy.rglob("*") if path.is_symlink()]
    parent = tmp_path / "parent"
    assert helm("package", "--destination", str(parent / "charts"), chart=copy).returncode == 0
    dependencies = [{"name": "raftfs", "version": "*", "alias": alias} for alias in ("hot", "cold")]
    description = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": dependencies}
    (parent / "Chart.yaml").write_text(yaml.safe_dump(description))
    values: dict[str, Any] = {"global": {"domain": "example.org"}}
    for alias in ("hot", "cold"):
        values[alias] = REQUIRED | {"nameOverride": alias, "prometheus": {"enabled": True}}
    done = helm("template", "shop", values=values, chart=parent)
    assert done.returncode == 0, done.stderr
    found = [one for one in yaml.safe_load_all(done.stdout) if one]
    objects = {(one["kind"], one["metadata"]["name"]): one for one in found}
    assert len(objects) == len(found)
    hot, cold = (objects["StatefulSet", name]["spec"]["selector"] for name in ("shop-hot", "shop-cold"))
    assert hot != cold
    assert objects["PrometheusRule", "shop-hot"]["spec"]["groups"]


def test_the_copy_of_the_alerts_is_current() -> None:
    original = (ROOT / "deploy/prometheus/alerts.yml").read_text()
    assert (CHART / "files/alerts.yml").read_text() == original, f"copy deploy/prometheus/alerts.yml to {CHART}/files"
