"""The public methods of the clients, and the objects that they return, such as open files and transactions. File
methods are mixins of ``AsyncClient``: ``store`` combines them, and ``transfers`` adds local files. All others are
in namespaces, one per subject (``namespace``). The methods build requests, and leave retries and deadlines to
``raftfs.client.http``. Start reading at ``files``."""

from typing import TYPE_CHECKING

from raftfs.common.lazy_imports import LazyPackage

if TYPE_CHECKING:
    from raftfs.client.api import admin as admin
    from raftfs.client.api import auth as auth
    from raftfs.client.api import shares as shares
    from raftfs.client.api import transact as transact
    from raftfs.client.api import trash as trash
else:
    # Modules of this package import these in their functions, because naming the package would be an import cycle.
    _HELPERS = ["conflict_retries", "directory_targets", "optional_removals", "transaction_errors"]
    __getattr__ = LazyPackage(__name__, ["admin", "auth", "shares", "transact", "trash", *_HELPERS]).load
