"""A small client for the Kubernetes API. Objects are plain JSON, and are addressed by their URL paths."""

import asyncio
import contextlib
import hashlib
import json
import logging
import os
from collections.abc import AsyncIterator, Callable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, Final, Literal, Self, TypeAlias

import aiohttp
from yarl import URL

from raftfs.common.net.tls import verifying_context
from raftfs.common.outgoing.sessions import KeepaliveConnector
from raftfs.common.redaction import Secret, redact
from raftfs.errors import ConfigError

log = logging.getLogger("raftfs.csi")

KUBERNETES_REQUEST_S: Final = 30.0  # a request fails if the Kubernetes API is silent for this long
KUBERNETES_WATCH_S: Final = 300  # a watch ends after this long, and its collection is listed again
KUBERNETES_RELIST_S: Final = 1.0  # between the end of a watch and the next listing
KUBERNETES_PAGE_OBJECTS: Final = 500

Object: TypeAlias = dict[str, Any]

_SERVICE_ACCOUNT: Final = Path("/var/run/secrets/kubernetes.io/serviceaccount")


class KubernetesError(Exception):
    """A request failed. ``status`` is the HTTP status, or 0 if there was no valid response."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Kubernetes:
    """Use it in ``async with``. The methods raise KubernetesError, and do not retry unless they say so."""

    def __init__(self, url: str, token_file: Path, ca_file: Path | None = None) -> None:
        self._url, self._token_file, self._ca_file = URL(url), token_file, ca_file

    @classmethod
    def in_cluster(cls) -> Self:
        """Return a client with the credentials of this pod's service account. Raises ConfigError outside a pod."""
        host, port = os.environ.get("KUBERNETES_SERVICE_HOST"), os.environ.get("KUBERNETES_SERVICE_PORT", "443")
        if not host or not (_SERVICE_ACCOUNT / "token").exists():
            raise ConfigError(
                "this command runs in a Kubernetes pod with a service account: install the Helm chart with "
                "csi.enabled=true"
            )
        url = URL.build(scheme="https", host=host, port=int(port))
        return cls(str(url), _SERVICE_ACCOUNT / "token", _SERVICE_ACCOUNT / "ca.crt")

    async def __aenter__(self) -> Self:
        connector = KeepaliveConnector(ssl=verifying_context(self._ca_file))
        self._session = aiohttp.ClientSession(connector=connector)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def get(self, path: str) -> Object | None:
        """Return the current object, or None if it does not exist."""
        try:
            return await self._call("GET", path)
        except KubernetesError as error:
            if error.status != 404:
                raise
            return None

    async def list(self, path: str, **query: str) -> list[Object]:
        """Return the current objects of a collection. ``query`` may have a ``labelSelector`` or ``fieldSelector``."""
        objects, _ = await self._list(path, query)
        return [*objects.values()]

    async def create(self, path: str, body: Object) -> Object:
        """Add an object to the collection at ``path``. The status of the error is 409 if it exists."""
        return await self._call("POST", path, body)

    async def evict(self, namespace: str, name: str, uid: str) -> None:
        """Evict a pod, unless a disruption budget forbids it. The UID protects a newer pod with the same name."""
        eviction = {
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": {"namespace": namespace, "name": name},
            "deleteOptions": {"preconditions": {"uid": uid}},
        }
        await self.create(f"/api/v1/namespaces/{namespace}/pods/{name}/eviction", eviction)

    async def patch(self, path: str, changes: Object, kind: Literal["merge", "strategic-merge"] = "merge") -> Object:
        """Change an object. If ``changes`` has a ``resourceVersion`` that is outdated, the error's status is 409."""
        return await self._call("PATCH", path, changes, content_type=f"application/{kind}-patch+json")

    async def delete(self, path: str, **preconditions: str) -> None:
        """Delete an object if it exists. ``preconditions`` may have its ``uid`` and ``resourceVersion``."""
        try:
            await self._call("DELETE", path, {"preconditions": preconditions})
        except KubernetesError as error:
            if error.status != 404:
                raise

    async def event(self, about: Object, reason: str, message: str, *, warning: bool = True) -> None:
        """Record an Event for ``kubectl describe``, or count the repetition of one. A failure is only logged."""
        meta, now = about["metadata"], datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        events = f"/api/v1/namespaces/{meta.get('namespace', 'default')}/events"
        name = "raftfs-" + hashlib.sha256(f"{meta['uid']} {reason} {message}".encode()).hexdigest()[:32]
        involved = {key: meta[key] for key in ("name", "namespace", "uid") if key in meta}
        body = {
            "metadata": {"name": name},
            "involvedObject": involved | {"apiVersion": about["apiVersion"], "kind": about["kind"]},
            "type": "Warning" if warning else "Normal",
            "reason": reason,
            "message": message,
            "source": {"component": "raftfs-csi"},
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        }
        try:
            if (earlier := await self.get(f"{events}/{name}")) is None:
                await self.create(events, body)
            else:
                await self.patch(f"{events}/{name}", {"lastTimestamp": now, "count": earlier.get("count", 1) + 1})
        except KubernetesError as error:
            log.warning("cannot record the event %s for %s: %s", reason, meta["name"], error)

    async def mirror(self, path: str, on_change: Callable[[Mapping[str, Object]], None]) -> None:
        """Watch a collection until cancelled, and call ``on_change`` with all its objects, by UID, after each change.
        Whenever a watch ends or fails, the collection is listed again, so no change is missed."""
        while True:
            try:
                objects, version = await self._list(path, {})
                on_change(objects)
                async for change in self._watch(path, version):
                    if change["type"] == "DELETED":
                        objects.pop(change["object"]["metadata"]["uid"], None)
                    else:
                        objects[change["object"]["metadata"]["uid"]] = change["object"]
                    on_change(objects)
            except KubernetesError as error:
                log.warning("%s; retrying", error)
            await asyncio.sleep(KUBERNETES_RELIST_S)

    async def _list(self, path: str, query: Mapping[str, str]) -> tuple[dict[str, Object], str]:
        objects, page_query = dict[str, Object](), {**query, "limit": str(KUBERNETES_PAGE_OBJECTS)}
        while True:
            page = await self._call("GET", path, query=page_query)
            kind = {"apiVersion": page["apiVersion"], "kind": page["kind"].removesuffix("List")}  # items lack these
            objects |= {item["metadata"]["uid"]: item | kind for item in page["items"]}
            if not page["metadata"].get("continue"):
                return objects, page["metadata"]["resourceVersion"]
            page_query["continue"] = page["metadata"]["continue"]

    async def _watch(self, path: str, version: str) -> AsyncIterator[Object]:
        query = {"watch": "true", "resourceVersion": version, "timeoutSeconds": str(KUBERNETES_WATCH_S)}
        timeout_s = KUBERNETES_WATCH_S + KUBERNETES_REQUEST_S
        async with self._request("GET", path, query=query, timeout_s=timeout_s) as response:
            partial = b""  # aiohttp's own line reader rejects long lines
            async for data in response.content.iter_any():
                *lines, partial = (partial + data).split(b"\n")
                for change in map(json.loads, lines):
                    if change["type"] == "ERROR":  # usually 410: ``version`` is too old
                        return
                    yield change

    async def _call(self, method: str, path: str, body: Object | None = None, **options: Any) -> Object:
        async with self._request(method, path, body, **options) as response:
            found: Object = json.loads(await response.read())
            return found

    @contextlib.asynccontextmanager
    async def _request(
        self,
        method: str,
        path: str,
        body: Object | None = None,
        *,
        query: Mapping[str, str] | None = None,
        content_type: str = "application/json",
        timeout_s: float = KUBERNETES_REQUEST_S,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        try:
            token = redact(self._token_file.read_text().strip())  # for each request, because the kubelet rotates it
            async with self._session.request(
                method,
                self._url.with_path(path).with_query(query),
                data=None if body is None else json.dumps(body).encode(),
                headers={"Authorization": Secret(f"Bearer {token}"), "Content-Type": content_type},
                # No total timeout, which would swallow a cancellation that coincides with it.
                timeout=aiohttp.ClientTimeout(sock_read=timeout_s, connect=KUBERNETES_REQUEST_S),
                allow_redirects=False,
            ) as response:
                if response.status >= 300:
                    reason = _error_message(await response.text(errors="replace"))
                    raise KubernetesError(response.status, f"Kubernetes rejected {method} {path}: {reason}")
                yield response
        except (aiohttp.ClientError, OSError, ValueError) as error:
            reason = str(error) or type(error).__name__
            raise KubernetesError(0, f"no valid response from Kubernetes to {method} {path}: {reason}") from error


def _error_message(body: str) -> str:
    try:
        return str(json.loads(body)["message"])
    except ValueError, KeyError, TypeError:
        return body[:200]
