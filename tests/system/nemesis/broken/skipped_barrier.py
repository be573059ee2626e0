"""An S3 gateway that skips the read barrier of a local read if it has passed one in the last second."""

import time
from collections.abc import Collection

from raftfs.interfaces.s3.local_reads import LocalReads
from raftfs_cli.main import main
from tests.fault_injection.overrides import override

_request_barrier = LocalReads._request_barrier
_recent: dict[int, bytes] = {}


async def _reuse_recent_barrier(self: LocalReads, url: str, keys: Collection[str]) -> bytes:
    second = int(time.monotonic())
    if second not in _recent:
        _recent.clear()
        _recent[second] = await _request_barrier(self, url, keys)
    return _recent[second]


override(LocalReads, _request_barrier=_reuse_recent_barrier)
main()
