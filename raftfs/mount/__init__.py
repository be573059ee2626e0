"""The store as a directory of this machine, for programs that open files.

The kernel sends requests over /dev/fuse, and one event loop answers them with the client library. The mount answers
from memory while it is certain that this is current (``freshness``), and drops what the store reports as changed
(``coherence``).

Three things may never happen here: ``close`` or ``fsync`` returns before a majority has the bytes; a program reads a
mixture of two versions that no program has written; a program that opens a file gets it as it was before another one
closed it."""

from raftfs.mount.cache.replies import Owner as Owner
from raftfs.mount.mount import Mount as Mount
