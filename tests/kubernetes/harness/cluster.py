"""Runs kubectl and Helm against the Kubernetes whose namespaces this process is in."""

import asyncio
import json
import os
import shlex
import time
from contextlib import suppress
from pathlib import Path
from signal import Signals
from typing import Any, Final

from tests.deploy.harness.managed_cluster import CheckFailed

COMMAND_S_MAX: Final = 420.0
READY_S_MAX: Final = 240
_CONTAINERS: Final = Path("/run/containerd/io.containerd.runtime.v2.task/k8s.io")

Object = dict[str, Any]


def expect(condition: object, complaint: str) -> None:
    if not condition:
        raise CheckFailed(complaint)


def is_ready(pod: Object) -> bool:
    """Return whether a pod is ready, and not being deleted."""
    conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def _is_stopped(pid: int) -> bool:
    try:
        return all("State:\tT" in path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/status"))
    except OSError:  # a thread has just exited
        return False


class Kubernetes:
    """One namespace of the Kubernetes. Commands run in ``folder``, and are recorded there in ``commands.log``."""

    def __init__(self, folder: Path, namespace: str) -> None:
        self.folder, self.namespace = folder, namespace

    async def run(self, *words: str, stdin: str = "", check: bool = True, must_fail: bool = False) -> str:
        """Run a program, and return its output, or with ``must_fail`` its error output. Raise CheckFailed if it hangs
        or, unless ``check`` is false, if it has the wrong outcome."""
        pipe, command = asyncio.subprocess.PIPE, shlex.join(words)
        process = await asyncio.create_subprocess_exec(*words, stdin=pipe, stdout=pipe, stderr=pipe, cwd=self.folder)
        try:
            outputs = await asyncio.wait_for(process.communicate(stdin.encode()), COMMAND_S_MAX)
        except TimeoutError:
            raise CheckFailed(f"not in {COMMAND_S_MAX:g} s: {command}") from None
        finally:
            if process.returncode is None:
                process.kill()
        output, errors = (one.decode(errors="replace") for one in outputs)
        outcome = f"$ {command}\n{output[-2000:]}{errors[-2000:]}exit code {process.returncode}"
        if not {"--output=json", "logs"} & {*words}:
            with (self.folder / "commands.log").open("a") as log:
                print(outcome, file=log)
        expect(not check or bool(process.returncode) == must_fail, outcome)
        return errors if must_fail else output

    async def kubectl(self, *words: str, stdin: str = "", check: bool = True, must_fail: bool = False) -> str:
        command = ("kubectl", "--namespace", self.namespace, *words)
        return await self.run(*command, stdin=stdin, check=check, must_fail=must_fail)

    async def helm(self, *words: str, must_fail: bool = False) -> str:
        return await self.run("helm", "--namespace", self.namespace, *words, must_fail=must_fail)

    async def create_namespace(self, name: str, level: str = "restricted") -> Kubernetes:
        """Create a namespace that enforces the Pod Security Standard ``level``, and wait until it admits pods."""
        created = Kubernetes(self.folder, name)
        await created.kubectl("create", "namespace", name)
        await created.enforce(level)
        await created.kubectl("wait", "--for=create", "serviceaccount/default", f"--timeout={READY_S_MAX}s")
        return created

    async def enforce(self, level: str) -> None:
        """Make this namespace enforce the Pod Security Standard ``level``."""
        label = f"pod-security.kubernetes.io/enforce={level}"
        await self.kubectl("label", "--overwrite", "namespace", self.namespace, label)

    async def apply(self, *objects: Object) -> None:
        document = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        await self.kubectl("apply", "--filename=-", stdin=document)

    async def get(self, kind: str, name: str) -> Object | None:
        return json.loads(await self.kubectl("get", kind, name, "--ignore-not-found", "--output=json") or "null")

    async def list(self, kind: str, selector: str = "") -> list[Object]:
        return json.loads(await self.kubectl("get", kind, f"--selector={selector}", "--output=json"))["items"]

    async def execute(self, pod: str, *words: str, must_fail: bool = False) -> str:
        """Run a command in a pod's default container."""
        return await self.kubectl("exec", pod, "--", *words, must_fail=must_fail)

    async def wait_ready(self, *pods: str) -> None:
        """Wait until pods with these names exist, and are all ready."""
        end = time.monotonic() + READY_S_MAX
        while missing := {*pods} - {pod["metadata"]["name"] for pod in await self.list("pods") if is_ready(pod)}:
            expect(time.monotonic() < end, f"not ready in {READY_S_MAX} s: {', '.join(sorted(missing))}")
            await asyncio.sleep(1)

    async def kill(self, pod: str, signal: str = "SIGKILL") -> None:
        """Send a signal to the main process of each of a pod's containers. The kubelet restarts those that exit."""
        for pid in self._main_pids(pod):
            os.kill(pid, Signals[signal])

    async def freeze(self, pod: str) -> None:
        """Stop the main processes of a pod until SIGCONT. On return, none of their threads is in a system call."""
        for pid in self._main_pids(pod):
            os.kill(pid, Signals.SIGSTOP)
            async with asyncio.timeout(READY_S_MAX):
                while not _is_stopped(pid):  # noqa: ASYNC110
                    await asyncio.sleep(0.01)

    async def delete_pods(self, *pods: str) -> None:
        """Delete pods with the shortest grace period, and wait until they are gone."""
        await self.kubectl("delete", "pods", "--now", *pods)

    def _main_pids(self, pod: str) -> list[int]:
        """Ask the container runtime, because the pod's status in the API lags behind restarts."""
        wanted = {"container-type": "container", "sandbox-namespace": self.namespace, "sandbox-name": pod}
        pids = []
        for bundle in _CONTAINERS.iterdir():
            with suppress(OSError, ValueError):  # the container is just being created or deleted
                annotations = json.loads((bundle / "config.json").read_text())["annotations"]
                if all(annotations[f"io.kubernetes.cri.{key}"] == value for key, value in wanted.items()):
                    pids.append(int((bundle / "init.pid").read_text()))
        expect(pids, f"no container of {pod} is running")
        return pids

    async def describe_problems(self) -> str:
        """Return all pods, the latest warnings, and the end of the log of each pod that is not ready."""
        parts = [await self.run("kubectl", "get", "pods,pvc", "--all-namespaces", check=False)]
        events = await self.run("kubectl", "events", "--all-namespaces", "--types=Warning", check=False)
        parts.append("\n".join(events.splitlines()[-15:]))
        for pod in await self.list("pods"):
            if not is_ready(pod) and pod["status"]["phase"] != "Succeeded":
                name = pod["metadata"]["name"]
                log = await self.kubectl("logs", name, "--all-containers", "--tail=15", check=False)
                parts.append(f"log of {name}:\n{log}")
        return "\n".join(parts)
