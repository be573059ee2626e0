"""The public methods of the clients, and the objects that they return, such as open files and transactions. File
methods are mixins of ``AsyncClient``: ``store`` combines them, and ``transfers`` adds local files. All others are
in namespaces, one per subject (``namespace``). The methods build requests, and leave retries and deadlines to
``raftfs.client.http``. Start reading at ``files``."""

from raftfs.common.lazy_imports import resolve_before_fork
lazy from raftfs.client.api import admin as admin
lazy from raftfs.client.api import auth as auth
lazy from raftfs.client.api import replacement as replacement
lazy from raftfs.client.api import shares as shares
lazy from raftfs.client.api import transact as transact
lazy from raftfs.client.api import trash as trash

resolve_before_fork("raftfs.client")  # not in that package, which the fast path of the command imports
