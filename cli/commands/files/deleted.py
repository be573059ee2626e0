"""``raftfs trash list``: list deleted files and directories that can be restored."""

from raftfs.common.patterns import GlobMatcher
from raftfs.limits import PAGE_ENTRIES_MAX
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.models import Version


def print_deleted_entries(path: str, glob: str | None, *, human: bool, null: bool) -> None:
    matcher = None if glob is None else GlobMatcher(glob)

    async def show(client: AsyncClient) -> None:
        as_json, before, revision, is_first = output.JsonListPrinter() if output.is_json_mode() else None, None, 0, True
        while True:
            page = await client.trash.list(path, limit=PAGE_ENTRIES_MAX, before=before)
            found = [one for one in page.versions if matcher is None or matcher.matches([one.name])]
            before, revision = page.next, page.revision
            if as_json:
                as_json.add(one.model_dump() for one in found)
            elif null:
                output.print_nul_terminated(one.path for one in found)
            elif found:
                if is_first:  # the other pages need the same columns
                    has_authors = any(one.ended_by for one in found)
                output.print_lines(*_deleted_table_lines(found, human=human, has_authors=has_authors)[not is_first :])
                is_first = False
            if before is None:
                break
        if as_json:
            as_json.finish(next=None, revision=revision)
        elif not is_first:
            output.say("to restore an entry, run `raftfs trash restore PATH`")

    connection.run_with_client(show)


def _deleted_table_lines(found: list[Version], *, human: bool, has_authors: bool) -> list[str]:
    rows = [
        (
            output.local_time(one.ended_ms),
            "-" if one.type == "directory" else output.human_bytes(one.size) if human else one.size,
            one.at,
            *[one.ended_by or "-"] * has_authors,
            one.path + "/" * (one.type == "directory"),
        )
        for one in found
    ]
    return output.format_table(("DELETED", "SIZE", "REVISION", *["BY"] * has_authors, "PATH"), rows, right=[1, 2])
