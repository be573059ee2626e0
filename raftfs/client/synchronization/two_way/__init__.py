"""``sync_both``: two-way synchronization of a local folder and a directory of the store.

A ``record`` on this machine lists the files as both sides had them after the last run. A file that differs from it on
one side was changed there, and one that is missing was deleted there. The record is used only as far as the store's
history confirms it (``rollback``). ``plan`` compares both sides with it, ``guards`` stop a plan that looks like an
accident, and ``run`` applies it. Local files that it replaces or deletes are moved to the ``trash``.

Nothing is replaced or deleted that has changed since it was compared, and nothing is written through a symbolic link.
"""

from raftfs.client.local.temporary_files import STAGED
from raftfs.client.synchronization.two_way.plan import Turn, decide
from raftfs.client.synchronization.two_way.run import both

__all__ = ["STAGED", "Turn", "both", "decide"]
