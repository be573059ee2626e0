"""The namespaces of both clients. Each is named after a noun of the ``raftfs`` command, and its methods after verbs."""

from collections.abc import Callable
from typing import Any, Self

from raftfs.client import api, synchronization
from raftfs.client.api.buckets import Buckets, HistoryPolicies
from raftfs.client.api.history import History
from raftfs.client.api.leases import Leases
from raftfs.client.api.namespace import Namespace, NamespaceOwner, bind


class _Attribute:
    """Unlike a property, this is the namespace's class on the client's class, where ``create_autospec`` looks."""

    def __init__(self, load: Callable[[], type[Namespace[Any]]]) -> None:
        self._load = load

    def __get__(self, parent: NamespaceOwner | None, owner: type[NamespaceOwner]) -> Any:
        namespace = self._load()
        if parent is None:
            return owner._namespace_class(namespace)
        client: Any = parent._client if isinstance(parent, Namespace) else parent
        return bind(namespace, client)


def _attribute(load: Callable[[], type[Namespace[Any]]]) -> Any:
    """``load`` names the class through its package, which imports it on first use."""
    return _Attribute(load)


class Admin[C](Namespace[C]):
    """Cluster administration and access control."""

    cluster: api.admin.cluster.Cluster[C] = _attribute(lambda: api.admin.cluster.Cluster)
    quotas: api.admin.quotas.Quotas[C] = _attribute(lambda: api.admin.quotas.Quotas)
    history_policies: HistoryPolicies[C] = _attribute(lambda: HistoryPolicies)
    lifecycle: api.admin.lifecycle.LifecycleRules[C] = _attribute(lambda: api.admin.lifecycle.LifecycleRules)
    retention: api.admin.object_lock.Retention[C] = _attribute(lambda: api.admin.object_lock.Retention)
    uploads: api.admin.uploads.Uploads[C] = _attribute(lambda: api.admin.uploads.Uploads)
    tokens: api.admin.tokens.Tokens[C] = _attribute(lambda: api.admin.tokens.Tokens)
    users: api.admin.users.Users[C] = _attribute(lambda: api.admin.users.Users)
    policies: api.admin.users.Policies[C] = _attribute(lambda: api.admin.users.Policies)
    service_accounts: api.admin.users.ServiceAccounts[C] = _attribute(lambda: api.admin.users.ServiceAccounts)
    bindings: api.admin.bindings.Bindings[C] = _attribute(lambda: api.admin.bindings.Bindings)


class Namespaces(NamespaceOwner):
    buckets: Buckets[Self] = _attribute(lambda: Buckets)
    history: History[Self] = _attribute(lambda: History)
    shares: api.shares.Shares[Self] = _attribute(lambda: api.shares.Shares)
    sync: synchronization.methods.Sync[Self] = _attribute(lambda: synchronization.methods.Sync)
    trash: api.trash.Trash[Self] = _attribute(lambda: api.trash.Trash)
    snapshots: synchronization.methods.Snapshots[Self] = _attribute(lambda: synchronization.methods.Snapshots)
    leases: Leases[Self] = _attribute(lambda: Leases)
    auth: api.auth.Auth[Self] = _attribute(lambda: api.auth.Auth)
    admin: Admin[Self] = _attribute(lambda: Admin)
