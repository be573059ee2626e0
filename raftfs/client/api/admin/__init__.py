"""The namespaces below ``fs.admin``, with which operators manage members, access, quotas and retention. Each method is
written once, as a coroutine, and ``namespace.call`` provides it to both clients.

Start reading at ``quotas``, the smallest.
"""

lazy from raftfs.client.api.admin import bindings as bindings
lazy from raftfs.client.api.admin import cluster as cluster
lazy from raftfs.client.api.admin import lifecycle as lifecycle
lazy from raftfs.client.api.admin import object_lock as object_lock
lazy from raftfs.client.api.admin import quotas as quotas
lazy from raftfs.client.api.admin import tokens as tokens
lazy from raftfs.client.api.admin import uploads as uploads
lazy from raftfs.client.api.admin import users as users
