"""Addresses a version of a file by its path and a revision of the store at which the path held it.

The file's own revision cannot serve for that. A rename does not change it, so the path may have held another file then.
"""

from typing import NamedTuple

from raftfs.client.http import encoding, responses
from raftfs.client.http.request import Request
from raftfs.common import paths
from raftfs.common.outgoing.sessions import NodeResponse, response_url
from raftfs.common.revisions import StoreRevision
from raftfs.models import Consistency, Entry
lazy from raftfs.client.api.base import BaseClientMixin


class LocatedEntry(NamedTuple):
    """An entry, and a revision of the store at which it can be read at its path."""

    entry: Entry
    at: StoreRevision


async def locate(
    client: BaseClientMixin,
    path: str,
    revision: StoreRevision | None = None,
    consistency: Consistency = "linearizable",
    max_staleness: float | None = None,
) -> LocatedEntry:
    """Return the entry at a path, as of ``revision`` or now, with a single request. Raises NotFound."""
    path = paths.normalize(path)

    async def consume(response: NodeResponse) -> LocatedEntry:
        url = response_url(response)
        entry = responses.parse_entry(path, response.headers, url)
        if revision is not None:
            return LocatedEntry(entry, revision)
        return LocatedEntry(entry, responses.parse_store_revision(response.headers, url))

    query = encoding.read_query_params(consistency, max_staleness, revision)
    return await client._transport.send(Request("HEAD", encoding.file_url_path(path), query=query), consume)
