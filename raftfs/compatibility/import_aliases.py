"""Import aliases: the module names of earlier releases that programs may use resolve to the current modules."""

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import CodeType, ModuleType
from typing import Final

_RENAMED: Final = {
    "addresses": "common.net.addresses",
    "api": "server.api",
    "buffers": "common.net.buffers",
    "certificates": "common.net.certificates",
    "chunks": "server.chunks",
    "client.api.file_objects.read_holds": "client.http.read_holds",
    "client.bothways": "client.synchronization.two_way",
    "client.http.bucket_stamps": "client.http.stamps",
    "client.http.multiplexed_transport": "client.http.transport",
    "client.sync": "client.blocking.client",
    "client.two_way_sync": "client.synchronization.two_way",
    "consensus": "server.consensus",
    "copying.portable.legacy_configuration": "copying.portable.ordinary_routes",
    "copying.replication.failback_access": "copying.replication.failback.access",
    "copying.replication.failback_deletions": "copying.replication.failback.deletions",
    "copying.replication.failback_merge": "copying.replication.failback.merge",
    "copying.replication.failback_report": "copying.replication.failback.report",
    "copying.replication.legacy_locks": "copying.replication.lock_matching",
    "decoding": "common.net.decoding",
    "disk.fileattributes": "common.disk.file_attributes",
    "fields": "common.net.headers",
    "fileattributes": "common.disk.file_attributes",
    "fileparts": "common.net.file_parts",
    "follow": "copying.replication",
    "frames": "common.net.frames",
    "frontend": "server.frontend",
    "fsync": "common.disk.fsync",
    "http.links": "common.outgoing.multiplexing",
    "http.rates": "common.http.rate_limits",
    "interfaces.mount.handlers.older_formats": "interfaces.mount.handlers.legacy",
    "interfaces.s3.operations.format5_acls": "interfaces.s3.operations.legacy_format_5",
    "interfaces.s3.operations.format5_versions": "interfaces.s3.operations.legacy_format_5",
    "interfaces.s3.operations.version_deletion": "interfaces.s3.operations.legacy.version_deletion",
    "interfaces.s3.protocol.parameters": "interfaces.s3.operations.routing",
    "interfaces.webdav.yielding": "interfaces.webdav.reading",
    "listener": "common.net.listener",
    "net.fileparts": "common.net.file_parts",
    "outgoing.links": "common.outgoing.multiplexing",
    "outgoing.node_backoff": "common.backoff",
    "procfs": "client.procfs",
    "rates": "common.http.rate_limits",
    "server.api.access.policy_translation": "server.api.access.access_policy_translation",
    "server.api.files.locks": "server.api.files.file_locks",
    "server.datadir": "server.data_directory",
    "server.service.chunk_replication.link_monitor": "server.service.chunk_replication.peers",
    "server.service.chunk_replication.peer_health": "server.service.chunk_replication.peers",
    "server.service.files.locking": "server.service.files.file_locks",
    "server.service.repair.snapshot_download": "server.service.repair.state_snapshot_download",
    "server.service.repair.snapshot_installation": "server.service.repair.state_snapshot_installation",
    "server.service.repair.snapshot_protocol": "server.service.repair.state_snapshot_protocol",
    "server.service.repair.snapshot_source": "server.service.repair.state_snapshot_source",
    "server.service.revision_holds": "server.service.read_holds",
    "server.state.access.policies": "server.state.access.access_policies",
    "server.state.lock_records": "server.state.object_lock_records",
    "server.state.locking.lock_keys": "server.state.locking.file_lock_keys",
    "server.state.locking.locks": "server.state.locking.file_locks",
    "server.state.version_tables.ended_locks": "server.state.version_tables.ended_object_locks",
    "service": "server.service",
    "service.check": "server.offline.check",
    "service.datadir": "server.data_directory",
    "service.fsck": "server.offline.fsck",
    "service.node": "server.node",
    "service.recovery": "server.offline.recovery",
    "service.survey": "server.offline.survey",
    "settings": "config",
    "sockets": "common.net.sockets",
    "space": "common.disk.space",
    "state": "server.state",
    "tls": "common.net.tls",
    "tokens": "common.net.tokens",
    "transactions": "models.transactions",
    "webdav.callers": "client.caller_authenticator",
}

_MOVED: Final = {
    ("", "common"): """
        amounts bucket_versions buckets disk encryption http lifecycle_rules net outgoing paths permissions policy_rules
        revisions wording workers
    """,
    ("", "copying"): "backup migration portable",
    ("", "interfaces"): "csi mount s3 webdav",
    ("", "server"): "dashboard",
    ("common.http", "common.protocol"): "routes",
    ("interfaces.s3.operations", "interfaces.s3.protocol"): "tar_archives",
    ("server.state.storage", "server.state.tables"): """
        authorship batch_insert clock_rewinds contents counters directory_times idempotency name_prefetch namespace
        patches pieces revision_spans settings steady_time time_index timelines version_changes
    """,
    ("server.state.storage", "server.state.version_tables"): """
        copied_rows ended_locks forgotten history_policies kept_versions locked_versions pruning_cursors
        retained_versions version_ids withheld_versions
    """,
    ("copying.backup", "copying.backup.archive"): """
        bundle_catalog chunk_reader contents exclusive_file format_1 manifest sealed_secrets segments snapshot_trees
        store tar
    """,
    ("copying.backup", "copying.backup.creating"): """
        backup_run base_backup chunk_saver cluster_export lineage snapshot_backup version_backup
    """,
    ("copying.backup", "copying.backup.restoring"): """
        bucket_configuration bucket_restore cluster_restore configuration_restore directory_settings file_restore
        path_restore tree_replay version_restore
    """,
    ("copying.replication", "copying.replication.files"): """
        contents directory_times etags locked_directories replay step
    """,
    ("copying.replication", "copying.replication.history"): """
        version_comparison version_cursor versions withheld_order withheld_restore withheld_versions
    """,
    ("client.api", "client.api.admin"): "bindings cluster lifecycle object_lock quotas tokens uploads users",
    ("client.api", "client.api.transfers"): "delta_upload file_transfers tree_download",
    ("client.api", "client.api.file_objects"): "open_files open_options read_buffer readers",
    ("client.http", "client.http.routing"): """
        cluster_load endpoints failover first_contact known_members member_ranking
    """,
    ("client.http", "client.http.uploading"): """
        buffered_upload private_uploads upload_patches upload_records upload_relay
    """,
    ("common.net", "common.protocol"): """
        bucket_stamp headers key_listing local_reads multiplexing_protocol patch_encoding upload_names write_frames
    """,
    ("server.service.files", "server.service.files.uploading"): """
        abandoned_uploads body chunk_writer copy_ranges push_batcher resumed_uploads single_chunk upload_memory
        upload_patching uploads
    """,
    ("interfaces.s3.operations", "interfaces.s3.operations.settings"): """
        acl lifecycle object_lock public_access_block unsupported_settings
    """,
}
"""The modules that have kept their names, by their former and their current package."""

ALIASES: Final = _RENAMED | {
    f"{former}.{name}".removeprefix("."): f"{current}.{name}"
    for (former, current), names in _MOVED.items()
    for name in names.split()
}
"""Maps former module names to later ones, relative to ``raftfs``. A package's alias also covers its modules, and a
target may be an alias itself."""


def resolve_alias(name: str) -> str | None:
    """Return the name of the module that an alias stands for, or None if ``name`` is not an alias."""
    package, *parts = name.split(".")
    for length in range(len(parts), 0, -1) if package == "raftfs" else ():
        target = ALIASES.get(".".join(parts[:length]))
        if target is not None:
            return ".".join([package, target, *parts[length:]])
    return None


class AliasFinder:
    """Imports the current module for an alias, so that both names refer to the same module object.

    It is a finder and a loader, without the base classes of ``importlib.abc``, which is slow to import.
    """

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return None if resolve_alias(fullname) is None else ModuleSpec(fullname, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create the module."""

    def exec_module(self, module: ModuleType) -> None:
        alias = module.__name__
        target = import_module(str(resolve_alias(alias)))
        sys.modules[alias] = target
        # Importing a module binds it in its package, which would replace a function of the same name, such as
        # ``raftfs.backup.create``. Python skips that step for a name that is in ``sys.modules``.
        for name in list(vars(target)):
            if (submodule := sys.modules.get(f"{target.__name__}.{name}")) is not None:
                sys.modules.setdefault(f"{alias}.{name}", submodule)

    def get_code(self, fullname: str) -> CodeType:
        """Return the code that ``python -m ALIAS`` runs."""
        source = f"import runpy; runpy.run_module({resolve_alias(fullname)!r}, run_name='__main__', alter_sys=True)"
        return compile(source, fullname, "exec")
