"""The check of ``raftfs doctor`` that writes several MiB, and downloads them from every member and frontend.

The data is an upload that is never committed. It takes the same route as a file in both directions, but is not part of
the tree, so the history, watchers, backups, standbys and object lock never see it.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final

from raftfs import errors, limits
from raftfs.client import legacy
from raftfs.client.api.auth import Auth
from raftfs.client.http.body import BytesBody
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.uploading.private_uploads import PrivateUploads
from raftfs.common import paths, permissions
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeResponse, read_next_body_bytes
from raftfs.common.wording import human_bytes
from raftfs.diagnosis import Diagnosis, HealthProblem, ProblemTemplate
from raftfs.models import Grant

if TYPE_CHECKING:
    from raftfs.client.async_client import AsyncClient

_TRANSFER_FREE_BYTES_MIN: Final = limits.ROOM_BYTES_MIN + 2 * limits.DOCTOR_TRANSFER_BYTES  # beyond the reserve
_TRANSFER_S_MAX: Final = 60.0
_SIZE: Final = human_bytes(limits.DOCTOR_TRANSFER_BYTES)
_NO_FAULTS: Final = (
    errors.Forbidden,
    errors.NotFound,
    errors.NotADirectory,
    errors.Overloaded,
    errors.QuotaExceeded,
    errors.RangeNotSatisfiable,
    errors.StorageFull,
    errors.TooManyRequests,
)
"""Errors that prevent the check without showing that transfers are broken."""

_CANNOT_STORE: Final = ProblemTemplate(
    "critical", "upload", "read the leader's log, and check the limits of any proxy in front of the cluster"
)
_CANNOT_SERVE: Final = ProblemTemplate(
    "critical",
    "download",
    "read its log, and check any proxy in front of it; a frontend also fails if the node that it reads from does",
)


class _NotChecked(Exception):
    """The check cannot be made, for the reason in the message."""


@dataclass
class TransferCheck:
    """The result, which is filled in as the check proceeds."""

    served_by: list[str] = field(default_factory=list)  # member IDs, and the URLs of other endpoints
    not_checked: list[str] = field(default_factory=list)  # the reasons why the check, or a part of it, was not made
    problems: list[HealthProblem] = field(default_factory=list)


async def check_transfers(
    client: AsyncClient, diagnosis: Diagnosis, connect: Callable[[str], AsyncClient]
) -> TransferCheck:
    """Run the check, unless it could harm the cluster. ``connect`` returns a new client for exactly one server."""
    checker = _Checker(client, diagnosis, connect)
    result = checker.result
    try:
        async with asyncio.timeout(_TRANSFER_S_MAX):
            await checker.run()
    except TimeoutError:
        result.not_checked.append(f"the transfers took longer than {_TRANSFER_S_MAX:g} s")
    except (_NotChecked, *_NO_FAULTS) as reason:
        result.not_checked.append(str(reason))
    except errors.RaftfsError as error:
        result.problems.append(_CANNOT_STORE.make_problem("cluster", f"cannot store {_SIZE}: {error.detail}"))
    result.served_by.sort()
    result.problems.sort(key=lambda problem: problem.where)
    return result


class _Checker:
    def __init__(self, client: AsyncClient, diagnosis: Diagnosis, connect: Callable[[str], AsyncClient]) -> None:
        self._client = client
        self._diagnosis = diagnosis
        self._connect = connect
        self._data = os.urandom(limits.DOCTOR_TRANSFER_BYTES)  # cannot be deduplicated or compressed
        self.result = TransferCheck()

    async def run(self) -> None:
        _require_safe_to_write(self._diagnosis)
        grants = (await Auth(self._client).whoami()).grants
        directory = _find_writable_directory(grants)
        path = paths.join(directory, f".raftfs-doctor-{secrets.token_hex(8)}")
        async with self._uncommitted_upload(path) as name:
            request = Request("GET", f"/v1/uploads/{name}", query={"path": path})
            older = await self._download_from_all(self._list_servers(), request, self._data)
        if older:
            check = legacy.FileTransferCheck(
                self._client, self._diagnosis, self.result.problems, self.result.not_checked
            )
            await check.run(sorted(older), partial(self._download_from_all, older), path, grants, self._data)

    def _list_servers(self) -> dict[str, str]:
        """Return the URL of each server that should be able to serve a read, by the name under which it is reported."""
        probes = self._diagnosis.probes
        servers = {probe.id: probe.url for probe in probes if probe.status is not None and probe.status.quorum}
        member_urls = {probe.url.rstrip("/") for probe in probes}
        servers |= {url: url for url in self._client.options.endpoints if url.rstrip("/") not in member_urls}
        for finding in self._diagnosis.findings:
            if finding.about in ("endpoint", "lag", "learner", "rejoining"):
                servers.pop(finding.where, None)
        return servers

    @asynccontextmanager
    async def _uncommitted_upload(self, path: str) -> AsyncIterator[str]:
        """Store the data as a private upload, which the leader aborts even if this process is killed."""
        async with PrivateUploads(self._client._transport) as uploads:
            upload = ResumableUpload()
            upload.name = uploads.add()
            request = Request(
                "PUT",
                "/v1/uploads",
                frozenset({204}),
                {"path": path},
                body=BytesBody(self._data),
                mutation=True,
                is_transfer=True,
                upload=upload,
            )
            await self._client._transport.send(request, read_response)
            yield upload.name
            if (deletion := uploads.discard()) is not None:
                await deletion

    async def _download_from_all(
        self, servers: Mapping[str, str], request: Request, expected: bytes | None
    ) -> dict[str, str]:
        """Record each server's outcome, and return the servers that do not know the request."""
        older = {}

        async def check(name: str, url: str) -> None:
            try:
                async with self._connect(url) as client:
                    await _download(client, replace(request, is_transfer=True), expected)
            except _NO_FAULTS as error:
                self.result.not_checked.append(f"{name}: {error.detail}")
            except errors.RaftfsError as error:
                if isinstance(error, errors.MethodNotAllowed):
                    older[name] = url
                else:
                    what = f"cannot serve large files: {error.detail}"
                    self.result.problems.append(_CANNOT_SERVE.make_problem(name, what))
            else:
                self.result.served_by.append(name)

        await asyncio.gather(*(check(name, url) for name, url in servers.items()))
        return older


def _require_safe_to_write(diagnosis: Diagnosis) -> None:
    """The data stays on the disks until it is collected, so frequent checks must stop before they fill one."""
    for probe in diagnosis.probes:
        report = probe.report
        if report is not None and (report.full or report.free_bytes - report.reserve_bytes < _TRANSFER_FREE_BYTES_MIN):
            raise _NotChecked(f"the disk of {probe.id} has too little free space")
    if any(finding.severity == "critical" and finding.about != "config" for finding in diagnosis.findings):
        raise _NotChecked("the cluster has critical problems")


def _find_writable_directory(grants: Sequence[Grant]) -> str:
    for prefix in sorted(grant.prefix for grant in grants):
        if permissions.allows(grants, "get,put", prefix, is_directory=True):
            return prefix
    raise _NotChecked("these credentials may not both write and read in any directory")


async def _download(client: AsyncClient, request: Request, expected: bytes | None) -> None:
    """Read a whole response without resuming it, which would hide a server that breaks off every large one."""
    for attempts_left in reversed(range(limits.DOCTOR_LOOKS_MAX)):
        response = await client._transport.send(request, _return_response)
        body = bytearray()
        try:
            while len(body) <= limits.DOCTOR_TRANSFER_BYTES:
                async with asyncio.timeout(client.options.attempt_s):
                    piece = await read_next_body_bytes(response)
                if not piece:
                    break
                body += piece
        except ATTEMPT_ERRORS:
            if attempts_left:
                continue
            raise errors.Unavailable(f"the download broke off after {len(body)} bytes") from None
        finally:
            response.close()
        if expected is not None and body != expected:
            raise errors.BadAnswer(f"it returned {len(body)} bytes that differ from the {len(expected)} bytes written")
        return


async def _return_response(response: NodeResponse) -> NodeResponse:
    return response
