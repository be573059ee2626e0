"""The routes for S3 gateways that read a node's files themselves (docs/design/local-reads.md)."""

import re
import secrets
from typing import Final

import msgspec

import raftfs
from raftfs import errors, limits
from raftfs.common import paths
from raftfs.common.http import Request, Response
from raftfs.common.paths import ROOT
from raftfs.common.protocol.local_reads import BARRIER_TARGET, HEARTBEAT_TARGET
from raftfs.server.api.access.s3_keys import as_key_caller
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.parameters import int_schema
from raftfs.server.consensus import FollowerBehind, MovableRead
from raftfs.server.service import ReadOptions, Service
from raftfs.server.service.caller import current_caller
from raftfs.server.service.files.local_read_barrier import LocalReadBarrier, process_name
from raftfs.server.service.read_holds import Claim
from raftfs.server.state.commands import Grant, ReadHold

_MEDIA_TYPE: Final = "application/msgpack"
_INTERNAL: Final = "For S3 gateways of the same release; it may change in any release."
_DIGEST: Final = re.compile(r"[0-9a-f]{64}")
_SALTS: Final = re.compile(r"[0-9a-f]{16}")
_RESULT: Final = re.compile(r"[a-z]+-[0-9]{1,15}")
_REVISION: Final = re.compile(r"[0-9]{1,18}")
_COUNTER_MAX: Final = 2**62  # beyond 64 bits, the node could no longer encode its status for its peers


class LocalReadRoutes(RouteGroup):
    def __init__(self, service: Service) -> None:
        super().__init__(service)
        self._run = secrets.token_hex(8)

    @operation(
        f"GET {BARRIER_TARGET}",
        "Wait at a read barrier, and describe this node's database for a gateway that reads it directly.",
        text=f"Requires `admin:/`. {_INTERNAL}",
        query=(
            Parameter("keys", "The SHA-256 digests of the tokens whose permissions to return, joined with dots."),
            Parameter("run", "The node's run, from an earlier response."),
            Parameter("salts", "The write-ahead log of that response."),
            Parameter("frames", "The number of its frames that the gateway knows.", int_schema(default=0)),
        ),
        responses={200: ResponseSpec("The position of the database, and the permissions.", _MEDIA_TYPE)},
    )
    async def barrier(self, request: Request) -> Response:
        service = self.service
        query = request.query
        keys = _parse_list(request, "keys", _DIGEST, limits.LOCAL_READ_KEYS_MAX)
        salts = _parse_list(request, "salts", _SALTS, 1)
        known_salts = bytes.fromhex(salts[0]) if salts and query.get("run") == self._run else None
        try:
            with MovableRead():
                await service.read_gate.authorize_and_wait(ROOT, ReadOptions(timeout_s=request.remaining_s()), "admin")
        except FollowerBehind:  # the gateway sends its reads to the leader
            raise errors.Unavailable("this node is behind the leader", retry_after_s=1.0) from None
        position = service.wal_position(known_salts, query.get("frames"))
        leader_url = service.cluster.leader_url
        # After the position was taken, so that no key sees what was written after its revocation.
        with service.reader.transaction():
            service.access.require_valid_credentials(service.reader)
            grants = self._find_grants(keys)
        if position is None or leader_url is None:
            raise errors.Unavailable("this node cannot offer local reads now", retry_after_s=1.0)
        verifies_once = service.context.config.verify == "once"
        barrier = LocalReadBarrier(
            raftfs.__version__, process_name(), self._run, leader_url.rstrip("/"), position, grants, verifies_once
        )
        return Response(msgspec.msgpack.encode(barrier), content_type=_MEDIA_TYPE)

    def _find_grants(self, keys: list[str]) -> dict[str, list[Grant]]:
        """Return the permissions of the valid keys. A request that counts against a rate limit must reach a node."""
        access = self.service.access
        auth = self.service.context.config.auth
        if (auth is not None and auth.requests_per_s) or current_caller().rate_limits():
            return {}
        grants = {}
        for key in keys:
            if (caller := access.find_caller(bytes.fromhex(key))) is None:
                continue
            if auth is None:
                caller = as_key_caller(caller)
            try:
                access.require_valid_credentials(self.service.reader, caller)
            except errors.Unauthorized, errors.Unavailable:  # the ordinary request reports it
                continue
            if not caller.rate_limits():
                access.note_use(caller)
                grants[key] = list(caller.grants)
        return grants

    @operation(
        f"GET {HEARTBEAT_TARGET}",
        "Report a gateway's local reads, and protect its downloads from pruning for a few seconds.",
        text=_INTERNAL,
        query=(
            Parameter("results", "`RESULT-COUNT` for the reads since the last heartbeat, joined with dots."),
            Parameter("bytes", "The size of those that were local.", int_schema(default=0)),
            Parameter("revisions", "The revision that is being downloaded."),
            Parameter("path", "The file that is being downloaded at that revision."),
            Parameter("keys", "The SHA-256 digest of the token that downloads it."),
        ),
        responses={204: ResponseSpec("The report was recorded.")},
    )
    async def heartbeat(self, request: Request) -> Response:
        totals = self.service.local_read_counts
        results = _parse_list(request, "results", _RESULT, 2 * len(totals))
        revisions = _parse_list(request, "revisions", _REVISION, 1)
        path = paths.normalize(request.query.get("path") or paths.ROOT)
        caller = current_caller()
        for key in _parse_list(request, "keys", _DIGEST, 1):
            caller = self.service.access.find_caller(bytes.fromhex(key)) or caller
        for revision in revisions:
            claim = Claim(ReadHold(path, int(revision)), path == paths.ROOT, caller.name, "download")
            self.service.files.holds.renew(claim, limits.HOLD_GRACE_S)
        traffic = self.service.cluster.traffic
        traffic.bytes_out = min(traffic.bytes_out + request.query.get("bytes"), _COUNTER_MAX)
        for result in results:
            name, count = result.split("-")
            if name in totals:  # a newer gateway may have more
                totals[name] += int(count)
            if name == "local":
                traffic.reads = min(traffic.reads + int(count), _COUNTER_MAX)
        return Response(status=204)


def _parse_list(request: Request, name: str, pattern: re.Pattern[str], count_max: int) -> list[str]:
    text = request.query.get(name)
    items: list[str] = text.split(".") if text else []
    if len(items) > count_max or not all(map(pattern.fullmatch, items)):
        raise errors.InvalidRequest(
            f"query parameter {name!r} must have up to {count_max} valid items, joined with dots"
        )
    return items
