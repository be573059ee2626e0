"""A node that does not remember idempotency keys, so a retried request is applied twice."""

from raftfs.server.state.commands import Code
from raftfs.server.state.tables.idempotency import IdempotencyStore
from raftfs_cli.main import main
from tests.fault_injection.overrides import override


def _remember(self: IdempotencyStore, key: str, fingerprint: bytes, code: Code, encoded: bytes) -> None:
    pass


override(IdempotencyStore, store_result=_remember)
main()
