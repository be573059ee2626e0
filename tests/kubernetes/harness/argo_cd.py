"""Syncs an Application in the order that Argo CD documents. Argo CD itself does not run."""

import asyncio
import json
import time
from collections.abc import Sequence

import yaml

from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, Object, expect
from tests.support.helm import CHART, argo_cd_phase


async def sync(
    kubernetes: Kubernetes, application: Object, secrets: Sequence[Object], setup_error: str = ""
) -> list[Object]:
    """Render the chart without access to Kubernetes, apply it with ``secrets``, and wait until it is healthy. Return
    the objects that are not hooks. With ``setup_error``, the setup Job must instead fail with that message."""
    helm = application["spec"]["source"]["helm"]
    command = ("helm", "template", helm["releaseName"], str(CHART), f"--namespace={kubernetes.namespace}", "--values=-")
    rendered = await kubernetes.run(*command, stdin=json.dumps(helm["valuesObject"]))
    objects = [one for one in yaml.safe_load_all(rendered) if one]
    resources = [one for one in objects if argo_cd_phase(one) is None]
    await _run_hooks(kubernetes, objects, "PreSync")
    await kubernetes.apply(*secrets, *resources)
    if setup_error:
        (job,) = [one for one in objects if argo_cd_phase(one) == "Sync"]
        await _expect_setup_error(kubernetes, job, setup_error)
        return resources
    await _run_hooks(kubernetes, objects, "Sync")
    for one in resources:
        if one["kind"] in ("StatefulSet", "Deployment"):
            await kubernetes.kubectl(
                "rollout", "status", one["kind"], one["metadata"]["name"], f"--timeout={READY_S_MAX}s"
            )
    return resources


async def _expect_setup_error(kubernetes: Kubernetes, job: Object, message: str) -> None:
    name = f"job/{job['metadata']['name']}"
    await kubernetes.apply(job | {"spec": job["spec"] | {"backoffLimit": 0}})
    await kubernetes.kubectl("wait", "--for=condition=Failed", name, f"--timeout={READY_S_MAX}s")
    log = await kubernetes.kubectl("logs", name, "--container=prepare")
    expect(message in " ".join(log.split()), f"the setup Job has failed for another reason:\n{log}")
    await kubernetes.kubectl("delete", name)


async def _run_hooks(kubernetes: Kubernetes, objects: Sequence[Object], phase: str) -> None:
    for job in objects:
        if argo_cd_phase(job) != phase:
            continue
        name = job["metadata"]["name"]
        await kubernetes.kubectl("delete", "job", name, "--ignore-not-found")
        await kubernetes.apply(job)
        end = time.monotonic() + READY_S_MAX
        while not (status := (await kubernetes.get("job", name))["status"]).get("succeeded"):
            if status.get("failed") or time.monotonic() > end:
                expect(False, f"the {phase} hook {name} has failed:\n{await kubernetes.describe_problems()}")
            await asyncio.sleep(1)
        await kubernetes.kubectl("delete", "job", name)
