"""``raftfs recover``: make a cluster of one from a surviving node, after a majority of the members was lost for
good."""

from __future__ import annotations

import logging
import sys
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
import typer

from raftfs import limits
from raftfs.disk import textfiles
from raftfs.errors import ConfigError, Conflict, InvalidRequest
from raftfs_cli import output

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from raftfs.server.offline.recovery import Lost, Recovery, Survey, Survivor
    from raftfs.settings import NodeSettings


def recover(
    config: Annotated[Path | None, typer.Option("--config", "-c", help="The node's configuration file.")] = None,
    data_dir: Annotated[
        Path | None, typer.Option("--data-dir", help="The node's data directory, instead of --config.")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only show what could be lost.")] = False,
    verify: Annotated[bool, typer.Option("--verify", help="Also read the data of every chunk.")] = False,
    compare: Annotated[
        list[Path] | None,
        typer.Option(help="File with the output of --dry-run --json on another survivor; repeatable."),
    ] = None,
    join: Annotated[
        bool,
        typer.Option("--join", help="For another survivor: let it join the recovered cluster with the chunks it has."),
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
    json: output.Json = False,
) -> None:
    """Make a cluster of one from a surviving node, when the quorum is lost for good. The node must be stopped.

    Use it only if a majority of the voting members cannot return. Writes that they acknowledged without this node are
    lost. Never start the other members again with their old data.

    With --join, a survivor can join the recovered cluster as a new member. It keeps the chunks, which may be the only
    copies. Its log and state are of the old cluster, and are moved aside.

    Exits with 4 if there is nothing to recover, or if another survivor has more data. If the command refuses, nothing
    was changed.
    """
    from raftfs.server.offline.recovery import choose, survivor

    where, values = stopped_node(config, data_dir)
    if join:
        if dry_run or verify or compare:
            raise typer.BadParameter("--join goes with --yes and --json only")
        _join(where, yes)
        return
    with _log_errors_only(), survivor(where, values) as found:
        if found.begun is not None:
            _resume(found, found.begun, dry_run)
            return
        others = [*map(_load_survey, compare or [])]
        survey = found.survey(read_chunks=verify, others=others)
        surveys = [survey, *others]
        if not json:
            output.emit(*_survey_lines(survey, found.last))
        best = choose(surveys)
        if not json:
            output.emit(*_comparison_lines(surveys, best))
        if dry_run:
            if json:
                seen = msgspec.to_builtins(survey)
                output.result({**seen, "choose": best.id, "recovered": msgspec.to_builtins(found.last)})
            return
        if best is not survey:
            raise Conflict(f"{best.id} has more than {survey.id}: recover that one. Nothing was changed")
        if survey.is_alone:
            raise Conflict(f"{survey.id} is the only voting member of its cluster already: start it")
        if not yes:
            _confirm(survey)
        done = found.recover(survey)
    _show_done(done)


@contextmanager
def _log_errors_only() -> Iterator[None]:
    """Print only errors of the server's code, without its log messages."""
    logger = logging.getLogger("raftfs")
    before = logger.level
    logger.setLevel(logging.ERROR)
    try:
        yield
    finally:
        logger.setLevel(before)


def stopped_node(config: Path | None, data_dir: Path | None) -> tuple[Path, NodeSettings | None]:
    """Return the data directory of a node, and its configuration if that is given."""
    from raftfs.settings import NodeSettings

    if (config is None) == (data_dir is None):
        raise typer.BadParameter("give either --config FILE or --data-dir DIRECTORY")
    if config is None:
        assert data_dir is not None
        return data_dir, None
    values = NodeSettings.load(config)
    return values.data_dir, values


def _load_survey(path: Path) -> Survey:
    from raftfs.server.offline.recovery import Survey

    try:
        return msgspec.json.decode(textfiles.read(path), type=Survey)
    except (msgspec.MsgspecError, textfiles.NotText) as error:
        raise ConfigError(f"{path} is not what `raftfs recover --dry-run --json` prints: {error}") from error


def _resume(found: Survivor, begun: Recovery, dry_run: bool) -> None:
    if dry_run:
        raise Conflict(
            f"a recovery of {begun.id} was begun at {_utc(begun.time_ms)} and interrupted. It will be finished by "
            "`raftfs recover` without --dry-run, or by the node's next start"
        )
    output.say(f"finishing the recovery that was begun at {_utc(begun.time_ms)}")
    _show_done(found.resume())


def _join(data_dir: Path, yes: bool) -> None:
    from raftfs.server.offline.joining import joiner

    with _log_errors_only(), joiner(data_dir) as found:
        if not yes:
            output.say(
                f"{found.identity.id} will give up its log and state, and keep its chunks. Go on only when the "
                f"recovered cluster runs.\nType the name of the cluster ({found.identity.cluster_id}) to go on:"
            )
            _require_typed(found.identity.cluster_id)
        aside = found.let_go()
    output.result(
        {"ready": found.identity.id, "aside": str(aside)},
        f"{found.identity.id} is ready to join. Its old log and state are in {aside}; delete that when all is well",
        "next: start it (raftfs node run), and add it to the recovered cluster (raftfs cluster add)",
    )


def _confirm(survey: Survey) -> None:
    others = ", ".join(member.id for member in survey.members if member.id != survey.id) or "no others"
    output.say(
        f"{survey.id} will be a cluster of one, with what is said above. The other members ({others}) must never be "
        "started again with their old data: together they could still go on as the old cluster, beside this one, and "
        "acknowledge writes that this one will never have.\n"
        f"Type the name of the cluster ({survey.cluster_id}) to go on:"
    )
    _require_typed(survey.cluster_id)


def _require_typed(cluster_id: str) -> None:
    if not sys.stdin.isatty():
        textfiles.recode(sys.stdin)
    if sys.stdin.readline().strip() != cluster_id:
        raise InvalidRequest("that is not the name of the cluster; nothing was changed (--yes goes on without asking)")


def _show_done(done: Recovery) -> None:
    others = ", ".join(member.id for member in done.former if member.id != done.id) or "none"
    output.result(
        {"recovered": msgspec.to_builtins(done)},
        f"{done.id} is a cluster of one from entry {done.index} (term {done.term}) on; its data directory has the new "
        f"uuid {done.uuid}",
        f"never start again with their old data: {others}",
        "next: start it (raftfs node run), then add new members (raftfs cluster add), with empty data directories or, "
        "for other survivors, after raftfs recover --join",
    )


def _survey_lines(survey: Survey, last: Recovery | None) -> list[str]:
    """Return the report of a survey: the node's log and members, changes that may not have been committed, and data
    that are lost."""
    lines = [
        f"node {survey.id} of cluster {survey.cluster_id}, uuid {survey.uuid}, data in {survey.data_dir}",
        f"log: term {survey.term}; last entry (term {survey.last_term}, index {survey.last_index}); applied up to "
        f"index {survey.applied_index}, revision {survey.revision}",
        f"time of the last write in it: {_utc(survey.last_entry_ms)}",
        f"members since entry {survey.members_index}:",
        *(
            f"  {m.id}  {'votes' if m.voter else 'listens'}  {m.peer}  {m.url}{'  this node' * (m.id == survey.id)}"
            for m in survey.members
        ),
    ]
    if last is not None:
        lines.append(f"was recovered before, at {_utc(last.time_ms)}, at entry {last.index}")
    if survey.role == "learner":
        lines.append(f"CAUTION: {survey.id} did not vote. It may lack writes that were acknowledged long ago")
    if survey.role == "removed":
        lines.append(f"CAUTION: {survey.id} was no member any more. It lacks every write since it was removed")
    return [*lines, *_uncommitted_lines(survey), *_loss_lines(survey), *_caution_lines(survey)]


def _uncommitted_lines(survey: Survey) -> list[str]:
    if not survey.open_entries:
        return ["in doubt: nothing. Every entry of its log is applied, and so was committed"]
    head = (
        f"in doubt: {survey.open_entries} entries of its log are not known to be committed. They become part of the "
        f"history, which brings it to revision {survey.revision_after}. The changes in them: {len(survey.open_changes)}"
    )
    shown = [f"  entry {c.index}  {_utc(c.time_ms)}  {c.text}: {c.result}" for c in survey.open_changes]
    return [head, *_shorten(shown)]


def _loss_lines(survey: Survey) -> list[str]:
    looked = "their bytes were compared" if survey.chunks_read else "their bytes were not read; --verify does"
    if not (survey.missing_chunks or survey.lost_files or survey.lost_versions):
        return [f"lost: nothing that its log and state refer to. Every chunk is there ({looked})"]
    lines = [f"lost: {survey.missing_chunks} chunks, {survey.missing_bytes} bytes ({looked}). Incomplete or damaged:"]
    kinds = {"files": survey.lost_files, "old versions": survey.lost_versions, "uploads": survey.lost_uploads}
    for what, lost in kinds.items():
        lines.append(f"  {what}: {len(lost)}")
        lines += _shorten(f"    {_lost_text(one)}" for one in lost)
    return lines


def _lost_text(one: Lost) -> str:
    at = f", revision {one.revision}" if one.revision else ""
    return f"{one.path}  {one.size} bytes{at}: {one.missing_bytes} bytes are not here"


def _caution_lines(survey: Survey) -> list[str]:
    return [
        "cannot be seen from here: writes that the other members acknowledged without this node, after its last entry. "
        f"If it was cut off or stopped before the others failed, what was written from {_utc(survey.last_entry_ms)} "
        "on is lost",
        f"(last term, last index) of this one: {survey.rank}. If several members survived, let --compare choose: the "
        "highest may lack what another knows to be committed",
    ]


def _comparison_lines(surveys: Sequence[Survey], best: Survey) -> list[str]:
    if len(surveys) == 1:
        return []
    shown = ", ".join(f"{s.id} {s.rank}, applied {s.applied_index}, lacks {s.missing_bytes} bytes" for s in surveys)
    return [f"survivors, by (last term, last index): {shown}. Recover {best.id}"]


def _shorten(lines: Iterable[str]) -> list[str]:
    shown = list(lines)
    more = len(shown) - limits.RECOVERY_LINES_MAX
    return [*shown[: limits.RECOVERY_LINES_MAX], *([f"    and {more} more: --json has all"] if more > 0 else [])]


def _utc(time_ms: int | None) -> str:
    """Return a time in milliseconds since 1970 in UTC, for people."""
    if time_ms is None:
        return "-"
    return datetime.fromtimestamp(time_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S.%f")[:-3] + " UTC"
