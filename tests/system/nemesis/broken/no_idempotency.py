"""A node that does not remember idempotency keys, so a retried request is applied twice."""

from __future__ import annotations

from raftfs.server.state.commands import Code
from raftfs.server.state.storage.idempotency import IdempotencyStore
from raftfs_cli.main import main


def _remember(self: IdempotencyStore, key: str, fingerprint: bytes, code: Code, encoded: bytes) -> None:
    pass


IdempotencyStore.store_result = _remember  # type: ignore[method-assign]
main()
