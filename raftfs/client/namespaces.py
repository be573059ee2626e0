"""The namespaces of both clients. Each is named after a noun of the ``raftfs`` command, and its methods after verbs."""

from collections.abc import Callable
from typing import Any, Final, Self

from raftfs.client import api, synchronization
from raftfs.client.api.buckets import HistoryPolicies
from raftfs.client.api.leases import Leases
from raftfs.client.api.namespace import Namespace, declare_method

_METHODS_BY_MODULE: Final = {
    "api.admin.bindings": "binding_set binding_list binding_delete rejected_sign_ins",
    "api.admin.cluster": """
        cluster_status cluster_add cluster_replace cluster_move cluster_remove cluster_transfer cluster_wait
        cluster_wait_erased cluster_place cluster_placement cluster_settings cluster_configure cluster_cors
        set_cluster_cors cluster_scrub _Cluster_usage
    """,
    "api.admin.lifecycle": """
        lifecycle lifecycle_list set_lifecycle pause_lifecycle resume_lifecycle lifecycle_preview
    """,
    "api.admin.object_lock": """
        set_object_lock_config object_lock_config object_lock_configs set_retention set_legal_hold locked_versions
    """,
    "api.admin.quotas": "quota quota_list set_quota",
    "api.admin.tokens": """
        token_create token_list token_revoke token_s3_secret certificate_allow person_tokens person_revoke
        _Tokens_rotate
    """,
    "api.admin.uploads": "_Uploads_list _Uploads_abort",
    "api.admin.users": """
        user_set user user_list user_delete policy_attach policy_detach policy_set policy policy_list policy_delete
        service_account_create service_account service_account_list service_account_update service_account_delete
    """,
    "api.auth": """
        whoami providers provider sign_in_with_jwt sign_in_with_code sign_in_with_device device_authorization sign_out
        key_create key_list key_revoke temporary_key_create
    """,
    "api.shares": "share shares unshare set_public",
    "api.snapshots": "snapshot_create snapshot_list snapshot_delete",
    "api.trash": "removed undelete",
    "synchronization.methods": "sync_put sync_get sync_copy sync_both restore",
}
"""The ``Call.client_name`` of each method of the lazy namespaces. The clients have these methods before the import,
for subclasses, mocks and pickles."""

for _module, _names in _METHODS_BY_MODULE.items():
    for _name in _names.split():
        declare_method(_name, f"raftfs.client.{_module}")


class _Attribute:
    """Unlike a property, this lets a subclass of a client keep an attribute of its own with the same name."""

    def __init__(self, load: Callable[[], type[Namespace[Any]]]) -> None:
        self._load = load

    def __get__(self, parent: object, owner: type) -> Any:
        namespace = self._load()
        if parent is None:
            return namespace
        return namespace(parent._client if isinstance(parent, Namespace) else parent)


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


class Namespaces:
    """``buckets``, ``history`` and ``shares`` were methods, so they come from ``compatibility.earlier_names``."""

    sync: synchronization.methods.Sync[Self] = _attribute(lambda: synchronization.methods.Sync)
    trash: api.trash.Trash[Self] = _attribute(lambda: api.trash.Trash)
    snapshots: synchronization.methods.Snapshots[Self] = _attribute(lambda: synchronization.methods.Snapshots)
    leases: Leases[Self] = _attribute(lambda: Leases)
    auth: api.auth.Auth[Self] = _attribute(lambda: api.auth.Auth)
    admin: Admin[Self] = _attribute(lambda: Admin)
