"""Passes quotas and lifecycle rules on to a directory that is restored, or that is renamed with ``keep_settings``.

They belong to a directory, and those commands put another one in its place. Whatever else is configured for a
directory belongs to its path, or is kept by ``files.bucket_replacement``.
"""

from typing import NamedTuple

from raftfs.common import paths
from raftfs.server.state.commands import Code
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import FileTree, ResolvedPath
from raftfs.server.state.rejections import Rejected
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.lifecycle_rows import continue_rules, list_lifecycle_paths_in


class KeptSettings(NamedTuple):
    """``quotas``: the inode that has the quota for each path. ``rules``: the paths with lifecycle rules."""

    quotas: dict[str, int]
    rules: list[str]


def find_settings(
    tree: FileTree, context: CommandContext, target: ResolvedPath, predecessor: int, advice: str
) -> KeptSettings:
    """Return the settings in the directory ``predecessor``, which is at ``target`` or was deleted from there. This
    writes nothing, and may reject the command. ``advice``: what to do if the directory is too large."""
    rules = list_lifecycle_paths_in(tree.db, target.path)
    tree.count_searched_rows(context, len(rules))
    rejection = f"{target.path} has too many entries to be replaced at once: {advice}"
    return KeptSettings(_find_quotas(tree, context, target, predecessor, rejection), rules)


def require_quotas_fit(
    tree: FileTree, context: CommandContext, settings: KeptSettings, source: str, target: str
) -> None:
    """Reject moving ``source`` over ``target`` if that would exceed or end a quota. Any writer may send this move."""
    for path, inode in settings.quotas.items():
        new_path = source + path.removeprefix(target)
        new = namespace.find(tree.db, new_path)
        if new is None or not new.is_directory:
            raise Rejected(Code.NOT_FOUND, f"{path} has a quota, so there must be a directory {new_path} to replace it")
        growth = tree.quotas.usage_of(new).minus(tree.quotas.directory_usage(inode))
        kept = tree.usage_to_keep(path, tree.resolve(path, parents=False))
        tree.quotas.check_directory(context, path, path, inode, growth, kept)


def apply_settings(tree: FileTree, settings: KeptSettings) -> None:
    """Give the settings to the directories that are now at their paths. The others end with their directories."""
    for path, inode in settings.quotas.items():
        restored = namespace.find(tree.db, path)
        if restored is not None and restored.is_directory:
            tree.quotas.move(inode, restored.inode)
    for path in settings.rules:
        restored = namespace.find(tree.db, path)
        if restored is not None and restored.is_directory:
            continue_rules(tree.db, path, tree.meta.revision)


def _find_quotas(
    tree: FileTree, context: CommandContext, target: ResolvedPath, top: int, rejection: str
) -> dict[str, int]:
    """No index leads from a quota to its path, so this walks the tree while any quota may still be in it."""
    unlocated = {inode for (inode,) in tree.db.execute("SELECT inode FROM quota")}.difference(target.chain)
    tree.count_searched_rows(context, len(unlocated))
    found = {}
    waiting = [(target.path, top)]
    while waiting:
        path, inode = waiting.pop()
        if inode in unlocated:
            unlocated.remove(inode)
            found[path] = inode
        if not unlocated:
            break
        _count_names_or_reject(tree, context, inode, rejection)
        children = tree.db.execute(
            "SELECT name, inode FROM dirent d WHERE parent = ? AND (inode IN (SELECT inode FROM quota)"
            " OR EXISTS (SELECT 1 FROM dirent WHERE parent = d.inode)) ORDER BY name",
            (inode,),
        )
        waiting += [(paths.join(path, name), child) for name, child in children]
    return found


def _count_names_or_reject(tree: FileTree, context: CommandContext, directory: int, rejection: str) -> None:
    """Directories have a lower limit than names, because each costs queries of its own."""
    progress = context.progress
    progress.searched_directories += 1
    names_left = tree.meta.rules.scanned_names_max - progress.scanned_names
    query = "SELECT count(*) FROM (SELECT 1 FROM dirent WHERE parent = ? LIMIT ?)"
    (names,) = tree.db.execute(query, (directory, max(names_left, 0) + 1)).fetchone()
    progress.scanned_names += names
    if names > names_left or progress.searched_directories > tree.meta.rules.copy_entries_max:
        raise Rejected(Code.INVALID, rejection)
