"""The use cases: what a client can ask of a node, built on consensus, the state and the chunk store.

A use case takes a path, options and perhaps a body. It returns stats, pages or verified bytes, or raises one of
``raftfs.errors``. A write is answered only when a majority holds it durably; one that was refused or broken off leaves
nothing visible. A read is as current as the caller asked, and its answer says how current that is. Everything runs on
one asyncio loop, with hashing and disk access in worker threads; the clock and the connections to other nodes are
passed in. This package must never hold a whole body in memory, acknowledge a write before it is durable, return an
unverified byte, or turn a client's path into a path of the machine's file system.
"""

from raftfs.server.service.files.operations import Files
from raftfs.server.service.files.uploads import Progress, Uploads
from raftfs.server.service.options import ReadOptions, WriteOptions
from raftfs.server.service.service import Service

__all__ = ["Files", "Progress", "ReadOptions", "Service", "Uploads", "WriteOptions"]
