"""The chart with two data members and a witness."""

from pathlib import Path
from typing import Any

import pytest

from raftfs.common.net import certificates
from raftfs.config import NodeConfig
from raftfs_cli.kubernetes.secrets import build_secrets
from tests.support.helm import REQUIRED, Objects, helm, render

pytestmark = pytest.mark.cluster

WITNESS = "files-raftfs-witness-0"
MEMBERS = {"nodeSelector": {"disk": "large"}, "priorityClassName": "storage", "storage": {"className": "large"}}


@pytest.fixture(scope="module")
def objects() -> Objects:
    witness = {"enabled": True, "tolerations": [{"key": "small"}], "resources": {"requests": {"cpu": "50m"}}}
    return render(members=MEMBERS | {"replicas": 2}, witness=witness, prometheus={"enabled": True})


def test_the_witness_has_its_own_size_and_placement(objects: Objects) -> None:
    witness = objects["StatefulSet", "files-raftfs-witness"]["spec"]
    [claim] = witness["volumeClaimTemplates"]
    assert claim["spec"] == {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "5Gi"}}}
    pod = witness["template"]["spec"]
    assert "nodeSelector" not in pod
    assert (pod["tolerations"], pod["priorityClassName"]) == ([{"key": "small"}], "storage")
    assert pod["containers"][0]["resources"]["requests"]["cpu"] == "50m"
    assert (witness["replicas"], witness["updateStrategy"]) == (1, {"type": "OnDelete"})


def test_whatever_selects_the_members_selects_the_witness(objects: Objects) -> None:
    templates = [one["spec"]["template"] for (kind, _), one in objects.items() if kind == "StatefulSet"]
    selectors = [objects["Service", "files-raftfs-members"]["spec"]["selector"]]
    for kind in "PodDisruptionBudget", "PodMonitor":
        selectors.append(objects[kind, "files-raftfs-members"]["spec"]["selector"]["matchLabels"])
    for template in templates:
        [term] = template["spec"]["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
        selectors.append(term["labelSelector"]["matchLabels"])
    assert len(templates) == 2
    for template in templates:
        assert all(selector.items() <= template["metadata"]["labels"].items() for selector in selectors)


def test_the_witness_is_a_founder_but_no_endpoint(objects: Objects, tmp_path: Path) -> None:
    (tmp_path / "node.toml").write_text(objects["ConfigMap", "files-raftfs-members"]["data"]["node.toml"])
    node = NodeConfig.load(tmp_path / "node.toml", id=WITNESS)
    assert [member.id for member in node.members] == ["files-raftfs-0", "files-raftfs-1", WITNESS]
    build_secrets(tmp_path, "files", "team", [], [], lambda path: None)
    assert WITNESS in certificates.read(tmp_path / "files-raftfs-members.crt")[0].names
    assert WITNESS not in str(objects["Deployment", "files-raftfs-s3"])


def test_the_jobs_know_the_witness(objects: Objects) -> None:
    jobs = {name: one["spec"]["template"]["spec"] for (kind, name), one in objects.items() if kind == "Job"}
    [setup] = [pod for name, pod in jobs.items() if "-setup" in name]
    assert f"--witness={WITNESS}" in setup["initContainers"][0]["command"]
    assert "update-witness" in setup["containers"][-1]["command"]
    for name in "files-raftfs-upgrade-check", "files-raftfs-rollback-check":
        assert f"--witness={WITNESS}" in jobs[name]["containers"][0]["command"]


def test_changing_to_three_data_members_restarts_none(objects: Objects) -> None:
    # After `helm upgrade --reuse-values` from an earlier release, there is no value `witness`.
    after = render(members=MEMBERS, witness=None)
    assert ("StatefulSet", "files-raftfs-witness") not in after
    before = objects["StatefulSet", "files-raftfs"]["spec"]
    assert after["StatefulSet", "files-raftfs"]["spec"] == before | {"replicas": 3}


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"members": {"replicas": 2}}, "needs witness.enabled=true"),
        ({"members": {"replicas": 1}, "witness": {"enabled": True}}, "needs members.replicas=2"),
    ],
)
def test_two_members_alone_are_rejected(values: dict[str, Any], message: str) -> None:
    done = helm("template", values=REQUIRED | values)
    assert done.returncode != 0
    assert message in done.stderr
