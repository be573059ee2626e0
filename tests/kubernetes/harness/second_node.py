"""A second Kubernetes node, with its own kubelet and containerd, in further namespaces below those of the first."""

import asyncio
import shutil
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from tests.kubernetes.harness import node
from tests.kubernetes.harness.cluster import READY_S_MAX, Kubernetes, expect
from tests.support.repository import ROOT

NAME: Final = node.SECOND_NAME
_ON_NODE: Final = f"--field-selector=spec.nodeName={NAME}"


@asynccontextmanager
async def running(kubernetes: Kubernetes) -> AsyncIterator[None]:
    """Add the node, with the images of the first. On exit, it is powered off and deleted, together with its pods."""
    folder = kubernetes.folder / NAME
    folder.mkdir()
    images = ("ctr", "--namespace", "k8s.io", "images")
    names = [name for name in (await kubernetes.run(*images, "list", "--quiet")).split() if "/" in name]
    await kubernetes.run(*images, "export", str(folder / node.IMAGES), *names)
    await kubernetes.run("ip", "netns", "add", NAME)
    await kubernetes.run("ip", "link", "add", NAME, "type", "veth", "peer", "name", node.UPLINK, "netns", NAME)
    await kubernetes.run("ip", "link", "set", NAME, "master", "cni0", "up")
    command = ["nsenter", f"--net=/run/netns/{NAME}", "unshare", "--mount", "--pid", "--uts", "--ipc"]
    command += ["--mount-proc", "--fork", "--kill-child", sys.executable, "-m", node.__name__, str(folder), "join"]
    log = folder / "init.log"
    with log.open("wb") as output:
        unshare = await asyncio.create_subprocess_exec(*command, stdout=output, stderr=output, cwd=ROOT)
    try:
        async with asyncio.timeout(READY_S_MAX):
            while not (folder / node.READY).exists():
                expect(unshare.returncode is None, f"{NAME} does not start: {log.read_text()}")
                await asyncio.sleep(0.2)
        for condition in ("create", "condition=Ready"):
            await kubernetes.kubectl("wait", f"--for={condition}", f"node/{NAME}", f"--timeout={READY_S_MAX}s")
        yield
    finally:
        with suppress(ProcessLookupError):
            unshare.kill()
        await unshare.wait()
    await kubernetes.kubectl("delete", "node", NAME)
    await kubernetes.run("kubectl", "delete", "pods", "--all-namespaces", _ON_NODE, "--force", "--ignore-not-found")
    await kubernetes.run("ip", "link", "delete", NAME)
    await kubernetes.run("ip", "netns", "delete", NAME)
    await asyncio.to_thread(shutil.rmtree, folder / "lib", ignore_errors=True)
