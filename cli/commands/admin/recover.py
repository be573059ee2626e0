"""``raftfs cluster recover``: turn a surviving node into a single-node cluster after a permanent loss of quorum."""

import logging
import sys
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated, Final
lazy from collections.abc import Iterable, Iterator, Sequence

import msgspec
import typer

from raftfs.common.disk import text_files
from raftfs.common.wording import describe_decode_error, plural
from raftfs.errors import ConfigError, Conflict, InvalidRequest
from raftfs_cli.terminal import output
lazy from raftfs.config import NodeConfig
lazy from raftfs.server.offline.joining import open_joining_node
lazy from raftfs.server.offline.recovery import Lost, Recovery, Survey, Survivor, choose, survivor

RECOVERY_LINES_MAX: Final = 20  # per list that a recovery prints


def recover(
    config: Annotated[Path | None, typer.Option("--config", "-c", help="The node's configuration file.")] = None,
    data_dir: Annotated[
        Path | None, typer.Option("--data-dir", help="The node's data directory, instead of --config.")
    ] = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Report what could be lost, without changing anything.")
    ] = False,
    verify: Annotated[bool, typer.Option("--verify", help="Also verify the content of every chunk.")] = False,
    compare: Annotated[
        list[Path] | None, typer.Option(help="Output file of --dry-run --json from another surviving node; repeatable.")
    ] = None,
    join: Annotated[
        bool,
        typer.Option("--join", help="Prepare another surviving node to join the recovered cluster with its chunks."),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    json: output.Json = False,
) -> None:
    """Recover from a permanent loss of quorum by turning a stopped, surviving node into a single-node cluster.

    Use this only if a majority of the voters cannot be brought back. Writes that they acknowledged without this node
    are lost. Never restart the other members with their old data.

    Use --join on each other surviving node so that it can join the recovered cluster as a new member. It keeps its
    chunks, which may be the only replicas. Its Raft log and state database belong to the old cluster and are moved
    aside.

    Exits with code 4 if there is nothing to recover or if another surviving node has more data. If the command rejects
    the recovery, it changes nothing.
    """
    where, values = resolve_data_dir(config, data_dir)
    if join:
        if dry_run or verify or compare:
            raise typer.BadParameter("--join cannot be combined with --dry-run, --verify or --compare")
        _set_state_aside_for_join(where, yes)
        return
    with _log_errors_only(), survivor(where, values) as found:
        if found.pending is not None:
            _resume_recovery(found, found.pending, dry_run)
            return
        others = [*map(_load_recovery_survey, compare or [])]
        survey = found.survey(read_chunks=verify, others=others)
        surveys = [survey, *others]
        if not json:
            output.print_lines(*_recovery_survey_lines(survey, found.last_recovery))
        best = choose(surveys)
        if not json:
            output.print_lines(*_node_comparison_lines(surveys, best))
        if dry_run:
            if json:
                seen = msgspec.to_builtins(survey)
                output.result({**seen, "choose": best.id, "recovered": msgspec.to_builtins(found.last_recovery)})
            return
        if best is not survey:
            raise Conflict(f"{best.id} has more data than {survey.id}: recover {best.id} instead. Nothing was changed")
        if survey.is_only_voter:
            raise Conflict(f"{survey.id} is already the only voter of its cluster and needs no recovery: start it")
        if not yes:
            _confirm_recovery(survey)
        done = found.recover(survey)
    _print_recovery_result(done)


@contextmanager
def _log_errors_only() -> Iterator[None]:
    logger = logging.getLogger("raftfs")
    before = logger.level
    logger.setLevel(logging.ERROR)
    try:
        yield
    finally:
        logger.setLevel(before)


def resolve_data_dir(
    config: Path | None, data_dir: Path | None, node_id: str | None = None
) -> tuple[Path, NodeConfig | None]:
    """Return a node's data directory, and its settings if --config is given."""
    if (config is None) == (data_dir is None):
        raise typer.BadParameter("specify either --config FILE or --data-dir DIRECTORY")
    if config is None:
        assert data_dir is not None
        return data_dir, None
    values = NodeConfig.load(config, id=node_id)
    return values.data_dir, values


def _load_recovery_survey(path: Path) -> Survey:
    try:
        return msgspec.json.decode(text_files.read(path), type=Survey)
    except (msgspec.MsgspecError, text_files.NotTextError) as error:
        problem = describe_decode_error(error) if isinstance(error, msgspec.MsgspecError) else error
        raise ConfigError(
            f"{path} is not the output of `raftfs cluster recover --dry-run --json`: {problem}"
        ) from error


def _resume_recovery(found: Survivor, pending: Recovery, dry_run: bool) -> None:
    if dry_run:
        raise Conflict(
            f"a recovery of {pending.id} was started at {_utc_str(pending.time_ms)} and interrupted. To finish it, run "
            "`raftfs cluster recover` without --dry-run, or start the node"
        )
    output.say(f"finishing the recovery that was started at {_utc_str(pending.time_ms)}")
    _print_recovery_result(found.resume())


def _set_state_aside_for_join(data_dir: Path, yes: bool) -> None:
    with _log_errors_only(), open_joining_node(data_dir) as found:
        if not yes:
            output.say(
                f"{found.identity.id} will discard its Raft log and state database, and keep its chunks. Continue "
                "only if the "
                f"recovered cluster is running.\nType the name of the cluster ({found.identity.cluster_id}) to "
                "continue:"
            )
            _confirm_by_typing_cluster_id(found.identity.cluster_id)
        aside = found.move_aside_all_but_chunks()
    output.result(
        {"ready": found.identity.id, "aside": str(aside)},
        f"{found.identity.id} is ready to join. Its old Raft log and state database are in {aside}; delete that "
        "directory once `raftfs cluster fsck` succeeds on the recovered cluster",
        "next: start it (raftfs node run), and add it to the recovered cluster (raftfs cluster add)",
    )


def _confirm_recovery(survey: Survey) -> None:
    others = ", ".join(member.id for member in survey.members if member.id != survey.id) or "no others"
    output.say(
        f"{survey.id} will become a single-node cluster with the data described above. The other members ({others}) "
        "must never be "
        "started again with their old data: together they could continue as the old cluster (split brain) and "
        "acknowledge writes that this one will never have.\n"
        f"Type the name of the cluster ({survey.cluster_id}) to continue:"
    )
    _confirm_by_typing_cluster_id(survey.cluster_id)


def _confirm_by_typing_cluster_id(cluster_id: str) -> None:
    if not sys.stdin.isatty():
        text_files.set_detected_encoding(sys.stdin)
    if sys.stdin.readline().strip() != cluster_id:
        raise InvalidRequest(
            "the input does not match the cluster name; nothing was changed (use --yes to skip the confirmation)"
        )


def _print_recovery_result(done: Recovery) -> None:
    others = ", ".join(member.id for member in done.former if member.id != done.id) or "none"
    output.result(
        {"recovered": msgspec.to_builtins(done)},
        f"{done.id} is a single-node cluster as of log entry {done.index} (term {done.term}); its data directory has "
        "the new "
        f"uuid {done.uuid}",
        f"never restart these members with their old data: {others}",
        "next: start it (raftfs node run), then add new members (raftfs cluster add), with empty data directories or, "
        "for other surviving nodes, after raftfs cluster recover --join",
    )


def _recovery_survey_lines(survey: Survey, last: Recovery | None) -> list[str]:
    lines = [
        f"node {survey.id} of cluster {survey.cluster_id}, uuid {survey.uuid}, data in {survey.data_dir}",
        f"log: term {survey.term}; last entry (term {survey.last_term}, index {survey.last_index}); applied up to "
        f"index {survey.applied_index}, revision {survey.revision}",
        f"time of the last write in the log: {_utc_str(survey.last_entry_ms)}",
        f"members since entry {survey.members_index}:",
        *(
            f"  {m.id}  {'voter' if m.voter else 'learner'}  {m.peer}  {m.url}{'  this node' * (m.id == survey.id)}"
            for m in survey.members
        ),
    ]
    if last is not None:
        lines.append(f"previously recovered at {_utc_str(last.time_ms)}, at entry {last.index}")
    if survey.role == "learner":
        lines.append(
            f"CAUTION: {survey.id} was a learner, not a voter. It may be missing writes that were acknowledged long ago"
        )
    if survey.role == "removed":
        lines.append(
            f"CAUTION: {survey.id} had been removed from the cluster. It is missing all writes since its removal"
        )
    return [*lines, *_uncommitted_entries_lines(survey), *_data_loss_lines(survey), *_recovery_warning_lines(survey)]


def _uncommitted_entries_lines(survey: Survey) -> list[str]:
    if not survey.open_entries:
        return ["in doubt: nothing. All log entries were applied, so all were committed"]
    head = (
        f"in doubt: {plural(survey.open_entries, 'log entry', 'log entries')} not known to be committed. Recovery "
        "commits "
        f"all such entries, which advances the store to revision {survey.revision_after}. Changes affected: "
        f"{len(survey.open_changes)}"
    )
    shown = [f"  entry {c.index}  {_utc_str(c.time_ms)}  {c.text}: {c.result}" for c in survey.open_changes]
    return [head, *_truncate_lines(shown)]


def _data_loss_lines(survey: Survey) -> list[str]:
    verified = "checksums verified" if survey.chunks_read else "checksums not verified; use --verify"
    if not (survey.missing_chunks or survey.lost_files or survey.lost_versions):
        return [f"lost: nothing that this node's log and state refer to. All chunks are present ({verified})"]
    lines = [
        f"lost: {plural(survey.missing_chunks, 'chunk')}, {plural(survey.missing_bytes, 'byte')} ({verified}). "
        "Incomplete or corrupt:"
    ]
    kinds = {"files": survey.lost_files, "old versions": survey.lost_versions, "uploads": survey.lost_uploads}
    for what, lost in kinds.items():
        lines.append(f"  {what}: {len(lost)}")
        lines += _truncate_lines(f"    {_describe_lost_file(one)}" for one in lost)
    return lines


def _describe_lost_file(one: Lost) -> str:
    at = f", revision {one.revision}" if one.revision else ""
    return f"{one.path}  {plural(one.size, 'byte')}{at}: {plural(one.missing_bytes, 'byte')} missing"


def _recovery_warning_lines(survey: Survey) -> list[str]:
    return [
        "unknown: this node cannot detect writes that the other members acknowledged after its last log entry. "
        f"If it was partitioned or stopped before the others failed, all writes after {_utc_str(survey.last_entry_ms)} "
        "are lost",
        f"(last term, last index) of this node: {survey.last_term_and_index}. If several members "
        "survived, use --compare to "
        "choose one: "
        "the node with the highest values may be missing entries that another knows to be committed",
    ]


def _node_comparison_lines(surveys: Sequence[Survey], best: Survey) -> list[str]:
    if len(surveys) == 1:
        return []
    shown = ", ".join(
        f"{s.id} {s.last_term_and_index}, applied {s.applied_index}, missing {plural(s.missing_bytes, 'byte')}"
        for s in surveys
    )
    return [f"survivors, by (last term, last index): {shown}. Recover {best.id}"]


def _truncate_lines(lines: Iterable[str]) -> list[str]:
    shown = list(lines)
    more = len(shown) - RECOVERY_LINES_MAX
    return [
        *shown[:RECOVERY_LINES_MAX],
        *([f"    and {more} more (use --json to list all)"] if more > 0 else []),
    ]


def _utc_str(time_ms: int | None) -> str:
    if time_ms is None:
        return "-"
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3] + " UTC"
