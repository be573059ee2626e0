"""The response to a mount's HEAD on the fast path (see ``protocol.headers.LOOKUP``). Without its additional headers,
the mount needs more requests whenever its watch is behind the store."""

from raftfs.common import paths
from raftfs.common.http import Request, Response, problem_response
from raftfs.common.protocol.headers import ANCESTORS_REVISION, NAMES_REVISION, PARENT_INODE
from raftfs.errors import NotFound
from raftfs.server.api.files.reading import add_freshness_headers, head_response
from raftfs.server.state.reads.entries import read_names_revision, stat_path
from raftfs.server.state.tables.namespace import ancestors_revision
lazy from raftfs.server.service.options import ReadInfo
lazy from raftfs.server.state import Reader
lazy from raftfs.server.state.commands import Stat


def mount_lookup_response(reader: Reader, stat: Stat | None, info: ReadInfo, request: Request) -> Response:
    """Describe the entry at the request's path, which the caller may read. Call it in the read's transaction."""
    if stat is None:
        response = problem_response(NotFound(f"{request.path} does not exist"), write=False)
        add_freshness_headers(response.headers, info)
    else:
        response = head_response(stat, info, request)
        if stat.is_directory and (revision := reader.run_query(read_names_revision, stat.inode)) is not None:
            response.headers[NAMES_REVISION] = str(revision)
    parent = reader.run_query(stat_path, paths.split(request.path)[0])
    if parent is not None and parent.is_directory:
        response.headers[PARENT_INODE] = str(parent.inode)
    response.headers[ANCESTORS_REVISION] = str(reader.run_query(ancestors_revision, request.path))
    return response
