"""Phase of the Kubernetes test: the manual's Argo CD Application, as a second release in a namespace of its own."""

import json
from pathlib import Path
from typing import Final

import yaml

from raftfs import AsyncClient
from raftfs.errors import Unauthorized
from tests.kubernetes.harness import argo_cd, images, manual
from tests.kubernetes.harness.cluster import Kubernetes, Object, expect
from tests.kubernetes.scenario import KubernetesScenario

_SMALL: Final = {"replicas": 1, "resources": {"requests": {"cpu": "10m", "memory": "64Mi"}}}


async def sync_and_rotate(scenario: KubernetesScenario) -> None:
    """The first sync creates the Secrets too, and the second changes nothing. After a revocation, a sync fails until
    the token is rotated."""
    application = yaml.safe_load(manual.example("Argo CD", "kind: Application"))
    values = application["spec"]["source"]["helm"]["valuesObject"]
    values |= {"image": {"repository": images.REPOSITORY}, "members": _SMALL, "s3": _SMALL}
    values["frontend"] = {"enabled": False}
    kubernetes = await scenario.kubernetes.create_namespace(application["spec"]["destination"]["namespace"])
    folder = scenario.folder / "gitops-secrets"

    secrets = await _create_secrets(kubernetes, folder)
    first = await argo_cd.sync(kubernetes, application, secrets)
    await scenario.wait_until("an upload succeeds", lambda: _upload(kubernetes, folder))
    before = await _read_state(kubernetes)

    expect(await argo_cd.sync(kubernetes, application, secrets) == first, "the rendering is not reproducible")
    expect(await _read_state(kubernetes) == before, "the second sync has restarted pods or changed the marker")

    old_token = (folder / "s3.token").read_text().strip()
    for name in ("kubernetes-s3", "app"):
        await kubernetes.execute("raftfs-0", "raftfs", "token", "revoke", "--descendants", name)
    await argo_cd.sync(kubernetes, application, secrets, setup_error="Delete s3.token from")
    expect(not await _is_accepted(kubernetes, folder, old_token), "the revoked token works again")
    (folder / "s3.token").unlink()
    (folder / "app.secret").unlink()
    await argo_cd.sync(kubernetes, application, await _create_secrets(kubernetes, folder))
    expect(not await _is_accepted(kubernetes, folder, old_token), "the previous token still works")
    # A change to a pod makes the kubelet refresh its Secret at once, instead of within a minute or two.
    await kubernetes.kubectl("annotate", "pods", "--selector=app.kubernetes.io/component=s3", "refresh=now")
    await scenario.wait_until("an upload succeeds with the new secret", lambda: _upload(kubernetes, folder))
    expect(await _read_state(kubernetes) == before, "the rotation has restarted pods or changed the marker")
    await kubernetes.kubectl("delete", "namespace", kubernetes.namespace, "--wait=false")


async def _create_secrets(kubernetes: Kubernetes, folder: Path) -> list[Object]:
    command = ("raftfs", "kubernetes", "secrets", str(folder), f"--namespace={kubernetes.namespace}", "--s3-key=app")
    return json.loads(await kubernetes.run(*command))["items"]


async def _read_state(kubernetes: Kubernetes) -> tuple[set[str], str]:
    """Return the UIDs of the servers' pods, and the cluster's identity in the marker."""
    pods = await kubernetes.list("pods", "!job-name")
    marker = await kubernetes.get("configmap", "raftfs-formed")
    return {pod["metadata"]["uid"] for pod in pods}, marker["data"]["identity"]


async def _upload(kubernetes: Kubernetes, folder: Path) -> bool:
    secret = (folder / "app.secret").read_text().strip()
    command = ["curl", "--silent", "--max-time", "10", "--output", "/dev/null", "--write-out", "%{http_code}"]
    command += ["--cacert", str(folder / "ca.crt"), "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"app:{secret}"]
    command += ["--header", "x-amz-content-sha256:UNSIGNED-PAYLOAD", "--upload-file", "README.md"]
    url = f"https://raftfs-s3.{kubernetes.namespace}.svc:7410/uploads/README.md"
    return await kubernetes.run(*command, url, check=False) == "200"


async def _is_accepted(kubernetes: Kubernetes, folder: Path, token: str) -> bool:
    url = f"https://raftfs-0.raftfs-members.{kubernetes.namespace}.svc:7401"
    try:
        async with AsyncClient(url, ca=folder / "ca.crt", token=token) as client:
            await client.read("/uploads/README.md")
    except Unauthorized:
        return False
    return True
