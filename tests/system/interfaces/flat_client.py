"""Lets the checker use the library of 0.2.0, which had no namespaces. ``test_known_bugs.py`` runs it with that."""

from types import SimpleNamespace

from raftfs import Client


def with_namespaces(fs: Client) -> Client:
    if hasattr(fs, "admin"):  # a later release
        return fs
    fs.admin = SimpleNamespace(
        cluster=SimpleNamespace(
            set_settings=fs.cluster_configure, settings=fs.cluster_settings, status=fs.cluster_status
        ),
        lifecycle=SimpleNamespace(set=fs.set_lifecycle),
        tokens=SimpleNamespace(create=fs.token_create),
    )
    fs.history = SimpleNamespace(list=fs.history)
    fs.snapshots = SimpleNamespace(delete=fs.snapshot_delete, list=fs.snapshot_list, restore=fs.restore)
    fs.trash = SimpleNamespace(restore=fs.undelete)
    return fs
