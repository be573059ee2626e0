"""``raftfs replicate``: asynchronous replication to a standby, with lag reports, failover, switchover and failback.

Start reading at ``commands``. The replication itself is in ``raftfs.copying.replication``, which these modules import
lazily, to keep startup fast.
"""

from raftfs_cli.commands.admin.replicate.commands import app as app
