"""The operations that a node offers to clients, and its background work. Start reading at ``service``.

A write succeeds only once a majority has stored it durably; a rejected or interrupted write leaves nothing visible. A
read has the consistency that the caller requested, and reports its staleness. Everything runs on one asyncio loop, with
hashing and disk access in threads. This package must never hold a whole body in memory, acknowledge a write before it
is durable, return an unverified byte, or use a client's path as a local file system path.
"""

from raftfs.server.service.files.operations import Files
from raftfs.server.service.files.uploads import Progress, Uploads
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.service import Service

__all__ = ["Files", "Progress", "ReadOptions", "Service", "Uploads", "WriteOptions"]
