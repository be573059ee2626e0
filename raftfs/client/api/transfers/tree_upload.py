"""Uploads of trees: what ``put_tree`` and the syncs send besides regular files."""

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.leases import HeldLease
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import LocalFile, OnError, ScannedLocalTree
from raftfs.client.api.transfers.links import upload_link
from raftfs.client.http.encoding import Ack
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.log import LOG
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.wording import plural
from raftfs.errors import AlreadyExists, Forbidden
lazy from raftfs.client.local.filters import ExcludeRules
lazy from raftfs.client.local.names import ancestor_paths


async def scan_for_upload(
    client: StoreCalls, local: Path, top: str, excluded: ExcludeRules | None = None, *, follow_links: bool
) -> ScannedLocalTree:
    """Like ``scan_local_tree``, but do not follow a link whose counterpart in the store is a link too."""
    scan = partial(transfer.scan_local_tree, local, top, excluded, follow_links=follow_links)
    tree = await to_thread(scan, ())
    stored_links = set()

    async def look_up(path: str) -> None:
        entry = await client._stat_if_permitted(path)
        if entry is not None and is_stored_link(entry):
            stored_links.add(path)

    await transfer.for_each(tree.followed_links, look_up, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    if not stored_links:
        return tree
    return await to_thread(scan, stored_links)


def warn_about_followed_links(links: Collection[str], sent: Iterable[str]) -> None:
    """Log the local links whose targets were uploaded in their place. All are given by their paths in the store."""
    if not links:
        return
    written = {one for path in sent for one in (path, *ancestor_paths(path))}
    if copied := sorted(written.intersection(links)):
        shown = ", ".join(map(repr, copied[:3])) + ", ..." * (len(copied) > 3)
        LOG.warning("raftfs: followed %s, and stored copies instead: %s", plural(len(copied), "symbolic link"), shown)


async def create_directories(
    client: StoreCalls, directories: Mapping[str, Mapping[str, str]], lease: HeldLease | None = None
) -> None:
    """Create each directory together with its metadata. One that exists is left as it is."""

    async def create(path: str) -> None:
        if directories[path]:
            transaction = Transaction()
            transaction.mkdir(path, parents=True)
            transaction.set_metadata(path, directories[path])
            with suppress(AlreadyExists, Forbidden):  # the latter: a bucket that the client may fill, but not create
                await client._commit(transaction, lease=lease)
                return
        await client.mkdir(path, parents=True, exist_ok=True, lease=lease)  # fails if it is a file

    def depth(path: str) -> int:
        return path.count("/")

    # By level, because a child would create its parent without metadata.
    for _, level in groupby(sorted(directories.keys() - {paths.ROOT}, key=depth), depth):
        await transfer.for_each(level, create, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)


async def upload_links(
    client: StoreCalls,
    links: Iterable[LocalFile],
    ack: Ack,
    on_error: OnError,
    conditions: Mapping[str, Mapping[str, Any]],
) -> dict[str, int]:
    """Like the client's ``send_files``, for symbolic links."""
    sent = {}

    async def send(link: LocalFile) -> None:
        local, path, _ = link
        try:
            sent[path] = (await upload_link(client, local, path, ack=ack, **conditions.get(path, {}))).size
        except Exception as error:
            is_conflict = path in conditions and isinstance(error, transfer.CONDITION_ERRORS)
            if not is_conflict and not transfer.is_local_file_error(error):
                raise
            on_error(local, error)

    await transfer.for_each(links, send, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    return sent
