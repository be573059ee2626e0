"""The namespaces below ``fs.admin``, with which operators manage members, access, quotas and retention. Each method is
written once, as a coroutine, and ``namespace.call`` provides it to both clients.

Start reading at ``quotas``, the smallest.
"""

from typing import TYPE_CHECKING

from raftfs.common.lazy_imports import LazyPackage

if TYPE_CHECKING:
    from raftfs.client.api.admin import bindings as bindings
    from raftfs.client.api.admin import cluster as cluster
    from raftfs.client.api.admin import lifecycle as lifecycle
    from raftfs.client.api.admin import object_lock as object_lock
    from raftfs.client.api.admin import quotas as quotas
    from raftfs.client.api.admin import tokens as tokens
    from raftfs.client.api.admin import uploads as uploads
    from raftfs.client.api.admin import users as users
else:
    __getattr__ = LazyPackage(
        __name__, ["bindings", "cluster", "lifecycle", "object_lock", "quotas", "tokens", "uploads", "users"]
    ).load
