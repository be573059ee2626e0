"""The client library, which reads and writes a cluster's files over HTTP.

``api`` has the methods of ``AsyncClient``, and ``blocking`` runs them for ``Client``. ``http`` sends and retries
requests, ``local`` accesses local files, and ``synchronization`` is ``raftfs sync``. Start reading at ``async_client``.

Must never happen: a write is applied twice, a download mixes two versions, an exception makes a half-written file
visible, or a write with an unknown outcome is reported as failed. This package never imports the server, and imports
its own modules lazily.
"""

lazy from raftfs.client import options as options
lazy from raftfs.client.api.compose import Held, Slice
lazy from raftfs.client.api.file_objects.open_files import AsyncTextWriter, AsyncWriter
lazy from raftfs.client.api.file_objects.readers import AsyncReader, AsyncTextReader
lazy from raftfs.client.api.leases import AsyncLease, HeldLease
lazy from raftfs.client.api.transact import AsyncReadingTransaction, ReadingTransaction
lazy from raftfs.client.api.transactions import Transaction
lazy from raftfs.client.api.transfer import BothSummary, DiffSummary, RestoreSummary, SyncSummary, TreeSummary
lazy from raftfs.client.api.watching import AsyncWatch
lazy from raftfs.client.async_client import AsyncClient
lazy from raftfs.client.blocking.client import Client, connect
lazy from raftfs.client.blocking.iterators import Watch
lazy from raftfs.client.blocking.open_files import ReadWriteFile, WritableFile, WritableTextFile
lazy from raftfs.client.blocking.reader import ReadableFile, ReadableTextFile
lazy from raftfs.client.options import Options
lazy from raftfs.client.progress import Progress

__all__ = [
    "AsyncClient",
    "AsyncLease",
    "AsyncReader",
    "AsyncReadingTransaction",
    "AsyncTextReader",
    "AsyncTextWriter",
    "AsyncWatch",
    "AsyncWriter",
    "BothSummary",
    "Client",
    "DiffSummary",
    "Held",
    "HeldLease",
    "Options",
    "Progress",
    "ReadWriteFile",
    "ReadableFile",
    "ReadableTextFile",
    "ReadingTransaction",
    "RestoreSummary",
    "Slice",
    "SyncSummary",
    "Transaction",
    "TreeSummary",
    "Watch",
    "WritableFile",
    "WritableTextFile",
    "connect",
]
