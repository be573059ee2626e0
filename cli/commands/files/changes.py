"""``raftfs tx``, ``raftfs meta`` and ``raftfs quota``: transactions, metadata and directory quotas."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

import typer
lazy from pydantic import ValidationError

from raftfs.common.amounts import parse_count, parse_size
from raftfs.common.disk import text_files
from raftfs.common.revisions import FileRevision
from raftfs.errors import InvalidRequest
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient, Transaction
lazy from raftfs.models import Quota, wrong_fields
lazy from raftfs.models.transactions import TransactionRequest, TransactionResult


@connection.with_client_options
def tx(
    file: Annotated[str, typer.Argument(metavar="[FILE]", help="JSON file, or - for standard input.")] = "-",
) -> None:
    """Apply several changes atomically, as a transaction described in JSON.

        {"if": [{"path": "/lock", "revision": 12}],
         "do": [{"op": "write", "path": "/a", "text": "hello"},
                {"op": "remove", "path": "/b"}]}

    The operations in "do" are applied only if all conditions in "if" hold. The HTTP API reference lists all operations
    under Transactions.
    """
    data = sys.stdin.buffer.read() if file == "-" else Path(file).read_bytes()
    try:
        request = TransactionRequest.model_validate_json(text_files.decode(data))
    except ValidationError as error:
        raise InvalidRequest(f"invalid transaction: {wrong_fields(error, TransactionRequest)}") from None
    except text_files.NotTextError as error:
        raise InvalidRequest(f"invalid transaction in {'standard input' if file == '-' else file}: {error}") from None

    async def commit(client: AsyncClient) -> TransactionResult:
        return await client._commit(Transaction(request))

    done = connection.run_with_client(commit)
    output.result(done, f"committed at revision {done.revision}")


@connection.with_client_options
def meta(
    path: Annotated[str, store_paths.path_argument(help="A file or directory.")],
    changes: Annotated[
        list[str] | None,
        typer.Argument(metavar="[KEY=VALUE...]", help="Keys to set; KEY= deletes a key. Other keys are unchanged."),
    ] = None,
    content_type: Annotated[str | None, typer.Option(metavar="TYPE", help="Change the content type of a file.")] = None,
    if_match: Annotated[
        FileRevision | None, typer.Option(metavar="REVISION", help="Fail unless PATH is at this revision.")
    ] = None,
) -> None:
    """Show or change the metadata of a file or directory."""
    updates: dict[str, str | None] = {}
    for change in changes or []:
        key, equals, value = change.partition("=")
        if not key or not equals:
            raise InvalidRequest(f"{change!r} is not of the form KEY=VALUE")
        updates[key] = value or None
    entry = connection.run_with_client(
        lambda client: client.set_metadata(path, updates, content_type=content_type, if_match=if_match)
    )
    output.result(entry, *(f"{key}={value}" for key, value in sorted(entry.metadata.items())))


@connection.with_client_options
def quota(
    path: Annotated[str, store_paths.path_argument(help="A directory.")] = "/",
    files: Annotated[
        str | None, typer.Option(metavar="N", help="Maximum number of files in the directory tree, or `none`.")
    ] = None,
    size: Annotated[
        str | None, typer.Option("--bytes", metavar="N", help="Maximum total size, such as 500000 or 10G, or `none`.")
    ] = None,
    all_: Annotated[bool, typer.Option("--all", help="List all directories that have a quota.")] = False,
) -> None:
    """Show the usage and quota of a directory, or set its quota. Use `none` to remove a limit.

    Versions that a history policy keeps count toward a quota. If one shows them as not counted, set it again.
    """
    if all_:
        if (path, files, size) != ("/", None, None):
            raise InvalidRequest("--all lists all quotas and cannot be combined with a path, --files or --bytes")
        _print_quotas(connection.run_with_client(lambda client: client.admin.quotas.list()))
        return
    updates = {}
    if files is not None:
        updates["files_max"] = _parse_quota_limit(files, parse_count)
    if size is not None:
        updates["bytes_max"] = _parse_quota_limit(size, parse_size)

    async def change(client: AsyncClient) -> Quota:
        found = await client.admin.quotas.show(path)
        if not updates:
            return found
        return await client.admin.quotas.set(
            path, **{"files_max": found.files_max, "bytes_max": found.bytes_max, **updates}
        )

    found = connection.run_with_client(change)
    rows = [("files", found.files, found.files_max), ("bytes", found.bytes, found.bytes_max)]
    shown = [(what, there, "(no limit)" if most is None else f"of {most}") for what, there, most in rows]
    if found.kept_files:
        counted = "(count toward the limit)" if found.counts_kept else "(not counted)"
        shown.append(("kept versions", found.kept_files, "" if found.files_max is None else counted))
        shown.append(("kept bytes", found.kept_bytes, "" if found.bytes_max is None else counted))
    if found.unfinished_bytes:
        shown.append(("unfinished bytes", found.unfinished_bytes, "(bounded separately; see `raftfs uploads list`)"))
    output.result(found, *output.align_columns(shown, right=[1]))


def _limit_text(limit: int | None) -> int | str:
    return "none" if limit is None else limit


def _print_quotas(quotas: list[Quota]) -> None:
    shows_kept = any(one.kept_files for one in quotas)
    shows_unfinished = any(one.unfinished_bytes for one in quotas)
    heads = ["FILES", "LIMIT", "BYTES", "LIMIT"]
    if shows_kept:
        heads += ["KEPT", "KEPT-BYTES", "COUNTED"]
    if shows_unfinished:
        heads.append("UNFINISHED")
    heads.append("PATH")
    rows = []
    for one in quotas:
        row = [one.files, _limit_text(one.files_max), one.bytes, _limit_text(one.bytes_max)]
        if shows_kept:
            row += [one.kept_files, one.kept_bytes, "yes" if one.counts_kept else "no"]
        if shows_unfinished:
            row.append("-" if one.unfinished_bytes is None else one.unfinished_bytes)
        rows.append([*row, one.path])
    table = output.format_table(heads, rows, right=range(len(heads) - 1))
    output.result({"quotas": quotas}, *table)


def _parse_quota_limit(text: str, parse: Callable[[str], int]) -> int | None:
    if text == "none":
        return None
    try:
        return parse(text)
    except InvalidRequest as error:
        raise InvalidRequest(f"invalid limit: {error.detail}; to remove a limit, use `none`") from None
