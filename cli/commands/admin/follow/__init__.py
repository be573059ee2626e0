"""``raftfs replicate``: asynchronous replication to a standby, with lag reports, failover, switchover and failback.

Start reading at ``commands``. The replication itself is in ``raftfs.copying.replication``, which these modules import
only inside functions, to keep startup fast.
"""

from raftfs_cli.commands.admin.follow.arguments import ChangePaths as ChangePaths
from raftfs_cli.commands.admin.follow.arguments import Compare as Compare
from raftfs_cli.commands.admin.follow.arguments import DeleteBefore as DeleteBefore
from raftfs_cli.commands.admin.follow.arguments import Extras as Extras
from raftfs_cli.commands.admin.follow.arguments import Force as Force
from raftfs_cli.commands.admin.follow.arguments import Jobs as Jobs
from raftfs_cli.commands.admin.follow.arguments import Once as Once
from raftfs_cli.commands.admin.follow.arguments import OptionalTarget as OptionalTarget
from raftfs_cli.commands.admin.follow.arguments import Paths as Paths
from raftfs_cli.commands.admin.follow.arguments import Rates as Rates
from raftfs_cli.commands.admin.follow.arguments import Reseed as Reseed
from raftfs_cli.commands.admin.follow.arguments import RunningSource as RunningSource
from raftfs_cli.commands.admin.follow.arguments import Source as Source
from raftfs_cli.commands.admin.follow.arguments import Target as Target
from raftfs_cli.commands.admin.follow.arguments import Without as Without
from raftfs_cli.commands.admin.follow.commands import app as app
from raftfs_cli.commands.admin.follow.commands import failback as failback
from raftfs_cli.commands.admin.follow.commands import forget_retired_target as forget_retired_target
from raftfs_cli.commands.admin.follow.commands import promote_standby as promote_standby
from raftfs_cli.commands.admin.follow.commands import purge_withheld_versions as purge_withheld_versions
from raftfs_cli.commands.admin.follow.commands import restore_withheld_versions as restore_withheld_versions
from raftfs_cli.commands.admin.follow.commands import run as run
from raftfs_cli.commands.admin.follow.commands import show_status as show_status
from raftfs_cli.commands.admin.follow.commands import stop as stop
from raftfs_cli.commands.admin.follow.earlier_spelling import follow as follow
