"""The check of ``raftfs doctor`` that writes several MiB, and downloads them from every member and frontend.

The data is an upload that is never committed. It takes the same route as a file in both directions, but is not part of
the tree, so the history, watchers, backups, standbys and object lock never see it.

A small transfer comes first. It finishes on any link that works, which distinguishes a slow path from one that drops
full-sized packets.
"""

import asyncio
import os
import secrets
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Final

from raftfs import errors, limits
from raftfs.client.http.body import BytesBody
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.http.resume import ResumableUpload
from raftfs.client.http.uploading.private_uploads import PrivateUploads
from raftfs.common import paths, permissions
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, NodeResponse, read_next_body_bytes
from raftfs.common.wording import human_bytes
from raftfs.diagnosis import Diagnosis, HealthProblem, ProblemTemplate
from raftfs.diagnosis.advice import MTU_ADVICE
from raftfs.models import Grant
lazy from raftfs.client.async_client import AsyncClient

_TRANSFER_FREE_BYTES_MIN: Final = limits.ROOM_BYTES_MIN + 2 * limits.DOCTOR_TRANSFER_BYTES  # beyond the reserve
_SMALL_BYTES: Final = 64 * 1024  # fills several packets of any size, but takes under a second even at 2 Mbit/s
_SMALL_S_MAX: Final = 20.0  # for the upload, and for each download
_LARGE_S_MAX: Final = 30.0
_GRACE_S: Final = 2.0  # lets a request fail by itself first, because its error has the reason
_SMALL_SIZE: Final = human_bytes(_SMALL_BYTES)
_LARGE_SIZE: Final = human_bytes(limits.DOCTOR_TRANSFER_BYTES)

_CREDENTIAL_LIMITS: Final = (errors.Forbidden, errors.QuotaExceeded, errors.TooManyRequests)
"""The check is not permitted, which says nothing about the cluster's health."""
_MISSING_PATH: Final = (errors.NotFound, errors.NotADirectory)
"""The directory of a grant does not exist."""
_DATA_DID_NOT_ARRIVE: Final = (TimeoutError, errors.ChunkUnavailable)

_CANNOT_STORE: Final = ProblemTemplate(
    "critical", "upload", "read the leader's log, and check the limits of any proxy in front of the cluster"
)
_CANNOT_SERVE: Final = ProblemTemplate(
    "critical",
    "download",
    "read its log, and check any proxy in front of it; a frontend also fails if the node that it reads from does",
)
_UPLOAD_STALLS: Final = ProblemTemplate(
    "critical", "upload", f"read the leader's log. Between the members, and from here to them, {MTU_ADVICE}"
)
_DOWNLOAD_STALLS: Final = ProblemTemplate(
    "warning", "download", f"read its log. Between it and the members, and from here to it, {MTU_ADVICE}"
)
_SLOW: Final = ProblemTemplate(
    "warning",
    "slow",
    "check the bandwidth, load and packet loss of the links between the members and to this host, and the load of the "
    'disks; see "Network problems" in the manual',
)
_UNFINISHED: Final = ProblemTemplate("warning", "unchecked", "remove the cause, and run the diagnosis again")


class _NotChecked(Exception):
    """The check does not apply, for the reason in the message."""


@dataclass
class TransferCheck:
    """The result, which is filled in as the check proceeds.

    ``not_checked`` does not fail the diagnosis. It is only for a check that these credentials cannot make, or
    whose obstacle is reported as a problem. A check that cannot finish is a problem.
    """

    served_by: list[str] = field(default_factory=list)  # member IDs, and the URLs of other endpoints
    not_checked: list[str] = field(default_factory=list)  # the reasons why the check, or a part of it, was not made
    problems: list[HealthProblem] = field(default_factory=list)


async def check_transfers(
    client: AsyncClient, diagnosis: Diagnosis, connect: Callable[[str], AsyncClient]
) -> TransferCheck:
    """Run the check, unless it could harm the cluster. ``connect`` returns a new client for exactly one server."""
    checker = _Checker(client, diagnosis, connect)
    await checker.run()
    result = checker.result
    result.served_by.sort()
    result.problems.sort(key=lambda problem: problem.where)
    return result


class _Checker:
    def __init__(self, client: AsyncClient, diagnosis: Diagnosis, connect: Callable[[str], AsyncClient]) -> None:
        self._client = client
        self._diagnosis = diagnosis
        self._connect = connect
        self._servers = _list_servers(client, diagnosis)  # those that have not failed yet
        self._is_small = True  # which of the two transfers is running
        self.result = TransferCheck()

    async def run(self) -> None:
        try:
            self._require_safe_to_write()
            grants = (await self._client.auth.whoami()).grants
            path = paths.join(_find_writable_directory(grants), f".raftfs-doctor-{secrets.token_hex(8)}")
            await self._write_and_read(path, os.urandom(_SMALL_BYTES))
            self._is_small = False
            await self._write_and_read(path, os.urandom(limits.DOCTOR_TRANSFER_BYTES))  # cannot be deduplicated
        except (_NotChecked, *_CREDENTIAL_LIMITS, *_MISSING_PATH) as reason:
            self.result.not_checked.append(str(reason))
        except (errors.RaftfsError, TimeoutError) as error:
            self.result.problems.append(self._describe_failed_upload(error))

    @property
    def _limit_s(self) -> float:
        return _SMALL_S_MAX if self._is_small else _LARGE_S_MAX

    def _require_safe_to_write(self) -> None:
        """The data stays on the disks until it is collected, so frequent checks must stop before they fill one."""
        findings = self._diagnosis.findings
        for probe in self._diagnosis.probes:
            report = probe.report
            if report is None:
                continue
            if report.full or report.free_bytes - report.reserve_bytes < _TRANSFER_FREE_BYTES_MIN:
                if not any(finding.about in ("disk", "witness") for finding in findings):
                    what = f"has too little free space to check transfers of {_LARGE_SIZE}"
                    self.result.problems.append(_UNFINISHED.make_problem(probe.id, what))
                raise _NotChecked(f"the disk of {probe.id} has too little free space")
        if any(finding.severity == "critical" and finding.about != "config" for finding in findings):
            raise _NotChecked("the cluster has critical problems")

    async def _write_and_read(self, path: str, data: bytes) -> None:
        async with self._uncommitted_upload(path, data) as upload:
            request = Request("GET", f"/v1/uploads/{upload}", query={"path": path})
            await asyncio.gather(
                *(self._download_from(name, url, request, data) for name, url in self._servers.items())
            )

    @asynccontextmanager
    async def _uncommitted_upload(self, path: str, data: bytes) -> AsyncIterator[str]:
        """Store the data as a private upload, which the leader aborts even if this process is killed."""
        async with PrivateUploads(self._client._transport) as uploads:
            upload = ResumableUpload()
            upload.name = uploads.add()
            request = Request(
                "PUT",
                "/v1/uploads",
                frozenset({204}),
                {"path": path},
                body=BytesBody(data),
                mutation=True,
                timeout_s=_SMALL_S_MAX - _GRACE_S if self._is_small else None,
                is_transfer=True,
                upload=upload,
            )
            # A request outlasts its own timeout for as long as the leader reports transfers between members.
            async with asyncio.timeout(self._limit_s):
                await self._client._transport.send(request, read_response)
            yield upload.name
            if (deletion := uploads.discard()) is not None:
                await deletion

    async def _download_from(self, name: str, url: str, request: Request, expected: bytes) -> None:
        """Record the outcome for one server."""
        try:
            async with self._connect(url) as client, asyncio.timeout(self._limit_s):
                await _download(client, replace(request, is_transfer=True), expected)
        except (errors.RaftfsError, TimeoutError) as error:
            del self._servers[name]
            self._record_failed_download(name, error)
        else:
            if not self._is_small:
                self.result.served_by.append(name)

    def _describe_failed_upload(self, error: errors.RaftfsError | TimeoutError) -> HealthProblem:
        reason = self._explain(error)
        if isinstance(error, errors.Overloaded):
            return _UNFINISHED.make_problem("cluster", f"cannot check uploads: {reason}")
        if not self._is_small:
            if isinstance(error, TimeoutError):
                return _SLOW.make_problem(
                    "cluster", f"is slow: it stored {_SMALL_SIZE}, but not {_LARGE_SIZE}: {reason}"
                )
            return _CANNOT_STORE.make_problem("cluster", f"cannot store {_LARGE_SIZE}: {reason}")
        has_stalled = isinstance(error, TimeoutError | errors.Unavailable | errors.UnknownOutcome)
        template = _UPLOAD_STALLS if has_stalled else _CANNOT_STORE
        return template.make_problem("cluster", f"cannot store {_SMALL_SIZE}: {reason}")

    def _record_failed_download(self, name: str, error: errors.RaftfsError | TimeoutError) -> None:
        reason = self._explain(error)
        if isinstance(error, errors.Overloaded | errors.UploadNotFound):
            problem = _UNFINISHED.make_problem(name, f"cannot check downloads: {reason}")
        elif isinstance(error, _CREDENTIAL_LIMITS + _MISSING_PATH):
            self.result.not_checked.append(f"{name}: {reason}")
            return
        elif not isinstance(error, _DATA_DID_NOT_ARRIVE):
            problem = _CANNOT_SERVE.make_problem(name, f"cannot serve large files: {reason}")
        elif self._is_small:
            problem = _DOWNLOAD_STALLS.make_problem(name, f"a download of {_SMALL_SIZE} stalled: {reason}")
        else:
            problem = _SLOW.make_problem(name, f"is slow: it served {_SMALL_SIZE}, but not {_LARGE_SIZE}: {reason}")
        self.result.problems.append(problem)

    def _explain(self, error: errors.RaftfsError | TimeoutError) -> str:
        if isinstance(error, errors.RaftfsError):
            return error.detail
        return f"the transfer did not finish within {self._limit_s:g} s"


def _list_servers(client: AsyncClient, diagnosis: Diagnosis) -> dict[str, str]:
    """Return the URL of each server that should be able to serve a read, by the name under which it is reported."""
    probes = diagnosis.probes
    servers = {probe.id: probe.url for probe in probes if probe.status is not None and probe.status.quorum}
    member_urls = {probe.url.rstrip("/") for probe in probes}
    servers |= {url: url for url in client.options.endpoints if url.rstrip("/") not in member_urls}
    for finding in diagnosis.findings:
        if finding.about in ("endpoint", "lag", "learner", "rejoining"):
            servers.pop(finding.where, None)
    return servers


def _find_writable_directory(grants: Sequence[Grant]) -> str:
    for prefix in sorted(grant.prefix for grant in grants):
        if permissions.allows(grants, "get,put", prefix, is_directory=True):
            return prefix
    raise _NotChecked("these credentials may not both write and read in any directory")


async def _download(client: AsyncClient, request: Request, expected: bytes) -> None:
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
        except TimeoutError:
            raise errors.DeadlineExceeded(f"the download paused for too long after {len(body)} bytes") from None
        except ATTEMPT_ERRORS:
            if attempts_left:
                continue
            raise errors.Unavailable(f"the download broke off after {len(body)} bytes") from None
        finally:
            response.close()
        if body != expected:
            raise errors.BadAnswer(f"it returned {len(body)} bytes that differ from the {len(expected)} bytes written")
        return


async def _return_response(response: NodeResponse) -> NodeResponse:
    return response
