"""Rejects a request that introduces one of the mistakes of ``common.input_mistakes``.

This is advice, not an invariant, so the state machine does not check it. A value that is stored already can be written
back, and restores, imports and replicators copy values as they are.
"""

from collections.abc import Iterator
from typing import TypeAlias

from raftfs.common import input_mistakes, paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.common.http import Request
from raftfs.common.input_mistakes import Mistake
from raftfs.common.protocol.headers import EXACT_COPY
from raftfs.errors import InvalidPath, InvalidRequest, NotADirectory, NotFound
from raftfs.server.service import Service, WriteOptions
from raftfs.server.service.authorization import has_role
from raftfs.server.service.caller import current_caller
from raftfs.server.state import Reader, commands
from raftfs.server.state.access.bindings import find_binding
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.lifecycle.table import load_lifecycle
from raftfs.server.state.reads.access import read_cors_origins
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.listings import list_key_page

_Checked: TypeAlias = (
    commands.ConfigureBucket
    | commands.SetCorsOrigins
    | commands.SetLifecycle
    | commands.TokenCreate
    | commands.SetBinding
    | commands.CreatePersonalKey
)


async def reject_new_mistakes(service: Service, request: Request, write: WriteOptions, command: _Checked) -> None:
    """Raise InvalidRequest for a mistake in the command, unless the record that it replaces has that one too."""
    if EXACT_COPY in request.headers or not any(_mistakes_in(command)):
        return
    await when_cached(service.access.authorize, command)  # before the response reveals what is stored
    await service.proposer.read_barrier_as_leader(write)
    await when_cached(require_no_new_mistakes, command, service.reader)


def require_no_new_mistakes(command: _Checked, reader: Reader) -> None:
    """Like ``reject_new_mistakes``, for a caller that is authorized."""
    stored = {mistake.value for mistake in _stored_mistakes(command, reader)}
    for mistake in _mistakes_in(command):
        if mistake.value not in stored and not _is_meant(mistake, reader):
            raise InvalidRequest(mistake.message, outcome="not_applied")


def _mistakes_in(command: _Checked) -> Iterator[Mistake]:
    match command:
        case commands.ConfigureBucket():
            return input_mistakes.in_bucket_settings(command.values)
        case commands.SetCorsOrigins():
            return input_mistakes.in_origins(command.origins)
        case commands.SetLifecycle():
            return input_mistakes.in_lifecycle_prefixes(command.path, [rule.prefix for rule in command.rules])
        case _:
            return input_mistakes.in_grant_paths(grant.prefix for grant in command.grants)


def _stored_mistakes(command: _Checked, reader: Reader) -> Iterator[Mistake]:
    match command:
        case commands.ConfigureBucket():
            if stat := reader.run_query(stat_path, command.path):
                yield from input_mistakes.in_bucket_metadata(stat.metadata)
        case commands.SetCorsOrigins():
            yield from input_mistakes.in_origins(reader.run_query(read_cors_origins))
        case commands.SetLifecycle():
            if lifecycle := reader.run_query(load_lifecycle, command.path):
                yield from input_mistakes.in_lifecycle_prefixes(command.path, [rule.prefix for rule in lifecycle.rules])
        case commands.SetBinding():
            if binding := reader.run_query(find_binding, name=command.name):
                yield from input_mistakes.in_grant_paths(grant.prefix for grant in binding.grants)
        case _:
            token = reader.run_query(find_token, name=command.name)
            grants = [*current_caller().grants, *(token.grants if token else ())]  # a caller can pass on its own
            yield from input_mistakes.in_grant_paths(grant.prefix for grant in grants)


def _is_meant(mistake: Mistake, reader: Reader) -> bool:
    """Return True if the unusual name exists, and the caller may know that."""
    path = mistake.unless_exists
    if path is None or not has_role("list", path):
        return False
    try:
        if not mistake.is_partial:
            return reader.run_query(stat_path, path) is not None
        parent, start = paths.split(path)
        return bool(reader.run_query(list_key_page, parent, limit=1, recursive=False, prefix=start).rows)
    except InvalidPath, NotADirectory, NotFound:
        return False
