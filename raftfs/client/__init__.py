"""The client library, which reads and writes a cluster's files over HTTP.

``api`` has the methods of ``AsyncClient``, and ``blocking`` runs them for ``Client``. ``http`` sends and retries
requests, ``local`` accesses local files, and ``synchronization`` is ``raftfs sync``. Start reading at ``async_client``.

Must never happen: a write is applied twice, a download mixes two versions, an exception makes a half-written file
visible, or a write with an unknown outcome is reported as failed. This package never imports the server, and imports
its own modules lazily.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from raftfs.client import options as options
    from raftfs.client.api.compose import Held as Held
    from raftfs.client.api.compose import Slice as Slice
    from raftfs.client.api.file_objects.open_files import AsyncTextWriter as AsyncTextWriter
    from raftfs.client.api.file_objects.open_files import AsyncWriter as AsyncWriter
    from raftfs.client.api.file_objects.readers import AsyncReader as AsyncReader
    from raftfs.client.api.file_objects.readers import AsyncTextReader as AsyncTextReader
    from raftfs.client.api.leases import AsyncLease as AsyncLease
    from raftfs.client.api.leases import HeldLease as HeldLease
    from raftfs.client.api.transact import AsyncReadingTransaction as AsyncReadingTransaction
    from raftfs.client.api.transact import ReadingTransaction as ReadingTransaction
    from raftfs.client.api.transactions import Transaction as Transaction
    from raftfs.client.api.transfer import BothSummary as BothSummary
    from raftfs.client.api.transfer import RestoreSummary as RestoreSummary
    from raftfs.client.api.transfer import SyncSummary as SyncSummary
    from raftfs.client.api.transfer import TreeSummary as TreeSummary
    from raftfs.client.api.watching import AsyncWatch as AsyncWatch
    from raftfs.client.async_client import AsyncClient as AsyncClient
    from raftfs.client.blocking.client import Client as Client
    from raftfs.client.blocking.client import connect as connect
    from raftfs.client.blocking.iterators import Watch as Watch
    from raftfs.client.blocking.open_files import ReadWriteFile as ReadWriteFile
    from raftfs.client.blocking.open_files import WritableFile as WritableFile
    from raftfs.client.blocking.open_files import WritableTextFile as WritableTextFile
    from raftfs.client.blocking.reader import ReadableFile as ReadableFile
    from raftfs.client.blocking.reader import ReadableTextFile as ReadableTextFile
    from raftfs.client.options import Options as Options
    from raftfs.client.progress import Progress as Progress

_MODULES = {
    "AsyncClient": "async_client",
    "AsyncLease": "api.leases",
    "AsyncReader": "api.file_objects.readers",
    "AsyncReadingTransaction": "api.transact",
    "AsyncTextReader": "api.file_objects.readers",
    "AsyncTextWriter": "api.file_objects.open_files",
    "AsyncWatch": "api.watching",
    "AsyncWriter": "api.file_objects.open_files",
    "BothSummary": "api.transfer",
    "Client": "blocking.client",
    "Held": "api.compose",
    "HeldLease": "api.leases",
    "Options": "options",
    "Progress": "progress",
    "ReadableFile": "blocking.reader",
    "ReadableTextFile": "blocking.reader",
    "ReadingTransaction": "api.transact",
    "ReadWriteFile": "blocking.open_files",
    "RestoreSummary": "api.transfer",
    "Slice": "api.compose",
    "SyncSummary": "api.transfer",
    "Transaction": "api.transactions",
    "TreeSummary": "api.transfer",
    "Watch": "blocking.iterators",
    "WritableFile": "blocking.open_files",
    "WritableTextFile": "blocking.open_files",
    "connect": "blocking.client",
}
__all__ = [*_MODULES]


if not TYPE_CHECKING:  # type checkers would accept every misspelled name

    def __getattr__(name: str) -> Any:
        if name in _MODULES:
            return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
        # After `import raftfs.client`, programs may use `raftfs.client.options` without importing it.
        if name.startswith("_") or find_spec(f"{__name__}.{name}") is None:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return import_module(f"{__name__}.{name}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
