"""A phase of the Kubernetes test: a second release, installed the way that a team on OpenShift would do it."""

import json
import shutil
from typing import Any, Final

import yaml

from raftfs import AsyncClient
from tests.kubernetes.harness import images, manual, node
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, expect
from tests.kubernetes.phases.provisioning import claim
from tests.kubernetes.scenario import KubernetesScenario
from tests.support.repository import ROOT

_CHART: Final = "deploy/helm/raftfs"
_RELEASE: Final = "files"
_TIMEOUT: Final = f"--timeout={READY_S_MAX}s"
_USER_ID: Final = 1000680000
_ASSIGNED_IDS: Final = {"runAsUser": _USER_ID, "runAsGroup": 0, "fsGroup": _USER_ID}
"""What OpenShift's admission would add to each pod."""
_ON_NODE: Final = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.NAME]}]}
_POD: Final = {
    "replicas": 1,
    "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}},
    "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [_ON_NODE]}}},
    "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"}],
}
_VALUES: Final = {
    "image": {"repository": images.REPOSITORY},
    "podSecurityContext": _ASSIGNED_IDS,
    "nameOverride": "storage",
    "commonAnnotations": {"example.org/owner": "team a"},
    "members": _POD,
    "frontend": _POD | {"ingress": {"enabled": True, "host": "a.test", "extraHosts": ["b.test"], "tls": False}},
    "s3": _POD | {"service": {"type": "NodePort", "nodePort": 30741, "externalTrafficPolicy": "Local"}},
    "webdav": _POD | {"enabled": True},
}
_CSI: Final = {"enabled": True, "driverName": "csi.team", "storageClass": {"name": "team"}}
_COMMANDS: Final = """
id
test "$(id -u) $(id -g)" = "$1 0"
if getent passwd "$1"; then exit 1; fi
cd /tmp
head -c 9000000 /dev/urandom > large
raftfs put large /uploads/large
raftfs get /uploads/large copy
cmp large copy
raftfs backup create backups --no-secrets
raftfs cluster status
"""


async def customized_installation(scenario: KubernetesScenario) -> None:
    """A packaged copy of the chart runs in another namespace, with other names and a user that the image lacks."""
    await scenario.kubernetes.create_namespace("team")
    team = Kubernetes(scenario.folder / "team", "team")
    shutil.copytree(ROOT / _CHART, team.folder / _CHART, symlinks=True)
    values: dict[str, Any] = yaml.safe_load(manual.example("Prerequisites", "secretName"))
    values |= yaml.safe_load(manual.example("Names and common values", "fullnameOverride"))
    values |= yaml.safe_load(manual.example("OpenShift", "assignedUserIds"))
    (team.folder / "values.yaml").write_text(json.dumps(values | _VALUES))
    await team.run("bash", "-euo", "pipefail", "-c", manual.example("Names and common values", "helm package"))
    await team.execute("store-0", "sh", "-euc", _COMMANDS, "sh", str(_USER_ID))
    await _check_gateways(team)
    await _check_renaming_is_rejected(team)
    await _check_volume(scenario, team)
    await team.helm("uninstall", _RELEASE)
    await team.kubectl("delete", "namespace", "team", "csi-team-tokens", "--wait=false")
    await scenario.expect_recovery()


def _connect(team: Kubernetes) -> AsyncClient:
    secrets = team.folder / "files-secrets"
    return AsyncClient("https://store-frontend.team.svc:7400", ca=secrets / "ca.crt", token=f"@{secrets}/admin.token")


async def _check_gateways(team: Kubernetes) -> None:
    """The certificates fit the names, the API accepts a load balancer's options, and one replica can be evicted."""
    secret = (team.folder / "files-secrets/app.secret").read_text().strip()
    await team.run(
        "curl",
        "--fail",
        "--cacert",
        "files-secrets/ca.crt",
        "--aws-sigv4",
        "aws:amz:us-east-1:s3",
        "--user",
        f"app:{secret}",
        "--header",
        "x-amz-content-sha256:UNSIGNED-PAYLOAD",
        "--upload-file",
        "values.yaml",
        "https://store-s3.team.svc:7410/uploads/values.yaml",
    )
    async with _connect(team) as client:
        uploaded = await client.read("/uploads/values.yaml")
    expect(uploaded == (team.folder / "values.yaml").read_bytes(), "the file that was uploaded over S3 has changed")

    service = {"type": "LoadBalancer", "loadBalancerClass": "a.test/lb", "loadBalancerSourceRanges": ["10.0.0.0/8"]}
    options = ("--values=values.yaml", f"--set-json=s3.service={json.dumps(service)}")
    objects = await team.helm(
        "template", "other", _CHART, *options, "--set=fullnameOverride=other,s3.service.nodePort=30742"
    )
    await team.kubectl("create", "--dry-run=server", "--filename=-", stdin=objects)

    await team.kubectl("wait", "--for=jsonpath={.status.disruptionsAllowed}=1", "pdb/store-webdav", _TIMEOUT)
    [pod] = await team.list("pods", "app.kubernetes.io/component=webdav,team=a")
    name = pod["metadata"]["name"]
    expect(pod["spec"]["serviceAccountName"] == "store", f"{name} does not have the release's account")
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    url = f"/api/v1/namespaces/team/pods/{name}/eviction?dryRun=All"
    await team.kubectl("create", "--raw", url, "--filename=-", stdin=json.dumps(eviction))


async def _check_renaming_is_rejected(team: Kubernetes) -> None:
    for value in ("fullnameOverride", "nameOverride"):
        error = await team.helm("upgrade", _RELEASE, _CHART, "--reuse-values", f"--set={value}=other", must_fail=True)
        expect("cannot change" in error, f"changing {value} failed for another reason: {error}")


async def _check_volume(scenario: KubernetesScenario, team: Kubernetes) -> None:
    """The upgrade's hook, the provisioner and a pod on a volume also work with the assigned IDs."""
    await team.enforce("privileged")
    options = ("--reuse-values", f"--set-json=csi={json.dumps(_CSI)}", "--wait", "--wait-for-jobs")
    await team.helm("upgrade", _RELEASE, _CHART, *options)
    container = {
        "name": "app",
        "image": f"{images.REPOSITORY}:{images.TAG}",
        "command": ["sh", "-euc", "mkdir /data/new; id -u > /data/new/user"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    }
    spec = {
        "securityContext": _ASSIGNED_IDS,
        "restartPolicy": "Never",
        "containers": [container],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app"}, "spec": spec}
    await team.apply(claim("data", storage_class="team"), pod)
    await team.kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/app", _TIMEOUT)
    volume = (await team.get("pvc", "data"))["spec"]["volumeName"]
    async with _connect(team) as client:
        expect(await client.read(f"/volumes/{volume}/new/user") == b"%d\n" % _USER_ID, "the pod's file has changed")
    await team.kubectl("delete", "pod/app", "pvc/data", _TIMEOUT)

    async def is_deleted() -> bool:
        return await team.get("pv", volume) is None

    await scenario.wait_until("the volume is deleted", is_deleted)
