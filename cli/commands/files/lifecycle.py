"""``raftfs lifecycle``: lifecycle rules, which delete files and noncurrent versions by age."""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Annotated, Final

import typer

from raftfs import limits
from raftfs.common.amounts import format_duration, parse_size, parse_whole_seconds
from raftfs.common.wording import plural
from raftfs.errors import AlreadyExists, InvalidRequest, NotFound, PreconditionFailed, RaftfsError
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.arguments.history_shortening import find_drastic_rules
from raftfs_cli.terminal import output
from raftfs_cli.terminal.confirmation import Confirmation, Yes
lazy from raftfs.client import AsyncClient
lazy from raftfs.common.paths import is_inside, normalize
lazy from raftfs.models.lifecycle import Lifecycle, LifecyclePass, LifecyclePreview, LifecycleRule
lazy from raftfs.models.validation import build_model

app = typer.Typer(help="Manage lifecycle rules, which delete files and old versions by age.", no_args_is_help=True)

_OVERDUE_PAGES_MAX: Final = 10
_Directory = Annotated[str, store_paths.path_argument(help="A directory.")]
_Subtree = Annotated[str, store_paths.path_argument(help="Apply to the rules of this directory and of all below it.")]
_DryRun = Annotated[bool, typer.Option("--dry-run", help="Show the effect, but change nothing.")]


@app.command("set")
@connection.with_client_options
def set_rule(
    path: _Directory,
    expire: Annotated[
        str | None, typer.Option(metavar="AGE", help="Delete files this long after they were written, such as 7d.")
    ] = None,
    history: Annotated[
        str | None,
        typer.Option(metavar="AGE", help="Permanently delete versions this long after they were replaced or deleted."),
    ] = None,
    keep: Annotated[
        int | None,
        typer.Option(metavar="N", min=1, help="Keep a file's N newest old versions, and delete only older ones."),
    ] = None,
    prefix: Annotated[
        str | None,
        typer.Option(metavar="TEXT", help="Apply only to paths that start with TEXT, relative to the directory."),
    ] = None,
    larger_than: Annotated[str | None, typer.Option(metavar="SIZE", help="Apply only to larger files.")] = None,
    smaller_than: Annotated[str | None, typer.Option(metavar="SIZE", help="Apply only to smaller files.")] = None,
    id_: Annotated[
        str | None, typer.Option("--id", metavar="ID", help="The rule's name. Default: the prefix, or `all`.")
    ] = None,
    dry_run: _DryRun = False,
    yes: Yes = False,
) -> None:
    """Add a lifecycle rule to a directory, or replace the rule with the same id and filter. It also applies to existing
    files.

    Without --history, an expired file can be restored with `raftfs trash restore` for one day.
    """
    if (expire, history, keep) == (None, None, None):
        raise typer.BadParameter("specify at least one of --expire, --history and --keep")
    if "" in (path, prefix):  # an unset shell variable must not select all files
        raise typer.BadParameter("the path and --prefix must not be empty; for all files, use / or omit --prefix")
    prefix = prefix or ""
    rule = build_model(
        LifecycleRule,
        id=id_ or prefix[: limits.LIFECYCLE_ID_CHARS_MAX] or "all",
        prefix=prefix,
        expire_s=_parse_age(expire, "--expire"),
        noncurrent_s=_parse_age(history, "--history"),
        noncurrent_keep=keep or 0,
        larger_than=_parse_size(larger_than, "--larger-than"),
        smaller_than=_parse_size(smaller_than, "--smaller-than"),
    )
    if dry_run:
        found = connection.run_with_client(lambda client: client.admin.lifecycle.preview(path, [rule], list_paths=True))
        lines = [f"  {one}" for one in found.file_paths]
        lines += [f"  {one} (old versions)" for one in found.version_paths]
        output.result(found, f"This rule would now delete {_amounts(found)}", *lines)
        return
    confirmation = Confirmation(yes=yes)
    if confirmation.is_interactive:
        for warning in connection.run_with_client(lambda client: find_drastic_rules(client, path, [rule])):
            confirmation.warn(warning)
    confirmation.ask_if_warned()

    async def work(client: AsyncClient) -> Lifecycle:
        while True:
            present = await client.admin.lifecycle.show(path)
            rules = {one.id: one for one in present.rules}
            _require_same_filter(rules.get(rule.id, rule), rule)
            rules[rule.id] = rule
            with suppress(PreconditionFailed):
                return await client.admin.lifecycle.set(path, list(rules.values()), if_version=present.version)

    changed = connection.run_with_client(work)
    output.result(changed, *_rule_table([changed]))


@app.command("list")
@connection.with_client_options
def list_rules(
    path: Annotated[str, store_paths.path_argument(help="Show only the rules that affect this directory.")] = "/",
) -> None:
    """List lifecycle rules, with the result of the last pass over each directory and what is paused or overdue."""

    async def work(client: AsyncClient) -> tuple[list[Lifecycle], list[str]]:
        top = normalize(path)
        found = [
            one for one in await client.admin.lifecycle.list() if is_inside(one.path, top) or is_inside(top, one.path)
        ]
        return found, [f"{one.path}: {await _status(client, one)}" for one in found]

    found, statuses = connection.run_with_client(work)
    output.result({"directories": found}, *([*_rule_table(found), "", *statuses] if found else []))


@app.command("enable")
@connection.with_client_options
def enable_rules(
    path: _Directory,
    ids: Annotated[
        list[str] | None, typer.Argument(metavar="[ID]...", help="The rules to enable. Default: all of them.")
    ] = None,
) -> None:
    """Enable a directory's disabled lifecycle rules. Enabling all of them also ends their pause."""

    async def work(client: AsyncClient) -> Lifecycle:
        enabled = await _set_enabled(client, path, ids, enabled=True)
        names_all = not ids or set(ids) == {one.id for one in enabled.rules}
        if enabled.paused and names_all:
            return await client.admin.lifecycle.resume(path)
        return enabled

    changed = connection.run_with_client(work)
    output.result(changed, *_rule_table([changed]))


@app.command("disable")
@connection.with_client_options
def disable_rules(
    path: _Directory,
    ids: Annotated[
        list[str] | None, typer.Argument(metavar="[ID]...", help="The rules to disable. Default: all of them.")
    ] = None,
) -> None:
    """Disable a directory's lifecycle rules, but keep them. Unlike a pause, applications see this and can undo it."""
    changed = connection.run_with_client(lambda client: _set_enabled(client, path, ids, enabled=False))
    output.result(changed, *_rule_table([changed]))


async def _set_enabled(client: AsyncClient, path: str, ids: list[str] | None, *, enabled: bool) -> Lifecycle:
    while True:
        present = await client.admin.lifecycle.show(path)
        known = {one.id for one in present.rules}
        if (unknown := sorted(set(ids or ()) - known)) or not known:
            what = f"lifecycle rule {unknown[0]!r}" if unknown else "lifecycle rules"
            raise NotFound(f"{present.path} has no {what}; `raftfs lifecycle list` shows all rules")
        for rule in present.rules:
            if rule.id in (ids or known):
                rule.enabled = enabled
        with suppress(PreconditionFailed):
            return await client.admin.lifecycle.set(path, present.rules, if_version=present.version)


@app.command("pause")
@connection.with_client_options
def pause_rules(path: _Subtree = "/") -> None:
    """Pause lifecycle rules, so that they delete nothing until they are resumed. Requires the admin role.

    Applications still see their rules as enabled, and can change them without ending the pause.
    """

    async def work(client: AsyncClient) -> list[str]:
        found = [one.path for one in await _rules_below(client, path) if not one.paused]
        for directory in found:
            await client.admin.lifecycle.pause(directory)
        return found

    paused = connection.run_with_client(work)
    lines = [f"Paused the rules of {one}" for one in paused]
    output.result({"paused": paused}, *(lines or [f"No lifecycle rules are running at or below {path}"]))


@app.command("resume")
@connection.with_client_options
def resume_rules(path: _Subtree = "/", dry_run: _DryRun = False) -> None:
    """Resume paused lifecycle rules, as after `raftfs backup restore` or `raftfs import`. Requires the admin role.

    Within seconds, they start to delete whatever is due. --dry-run counts it.
    """

    async def work(client: AsyncClient) -> dict[str, str]:
        lines = {}
        for one in await _rules_below(client, path):
            if not one.paused:
                continue
            if dry_run:
                due = await client.admin.lifecycle.preview(one.path, one.rules)
                lines[one.path] = f"The rules of {one.path} would now delete {_amounts(due)}"
            else:
                await client.admin.lifecycle.resume(one.path)
                lines[one.path] = f"Resumed the rules of {one.path}"
        return lines

    lines_by_path = connection.run_with_client(work)
    lines = list(lines_by_path.values()) or [f"No lifecycle rules are paused at or below {path}"]
    output.result({"resumed": list(lines_by_path), "dry_run": dry_run}, *lines)


async def _rules_below(client: AsyncClient, path: str) -> list[Lifecycle]:
    if not path:  # an unset shell variable must not select all rules
        raise InvalidRequest("the path must not be empty; for all rules, use / or omit it")
    top = (await client.stat(path)).path  # a mistyped path must not look like a directory without rules
    return [one for one in await client.admin.lifecycle.list() if is_inside(one.path, top)]


@app.command("delete")
@connection.with_client_options
def remove_rule(
    path: _Directory,
    id_: Annotated[
        str | None,
        typer.Option("--id", metavar="ID", help="The rule to delete. Default: all of the directory's rules."),
    ] = None,
    dry_run: _DryRun = False,
) -> None:
    """Delete lifecycle rules of a directory. They delete nothing after this command has returned."""

    async def work(client: AsyncClient) -> list[str]:
        while True:
            present = await client.admin.lifecycle.show(path)
            ids = [one.id for one in present.rules if id_ in (None, one.id)]
            if not ids:
                what = "lifecycle rules" if id_ is None else f"lifecycle rule {id_!r}"
                raise NotFound(f"{present.path} has no {what}; `raftfs lifecycle list` shows all rules")
            with suppress(PreconditionFailed):
                if not dry_run:
                    others = [one for one in present.rules if one.id not in ids]
                    await client.admin.lifecycle.set(path, others, if_version=present.version)
                return ids

    ids = connection.run_with_client(work)
    verb = "Would remove" if dry_run else "Removed"
    output.result({"removed": ids, "dry_run": dry_run}, *(f"{verb} rule {one} from {path}" for one in ids))


def _require_same_filter(old: LifecycleRule, new: LifecycleRule) -> None:
    """Someone who only wants to change a rule's age must not extend the rule to other files by omitting its filter."""
    fields = {"prefix", "larger_than", "smaller_than", "tags"}
    if old.model_dump(include=fields) != new.model_dump(include=fields):
        raise AlreadyExists(
            f"rule {old.id!r} has another filter ({_filter(old)}): repeat that filter, choose another --id, or remove "
            "the rule first"
        )


def _parse_age(text: str | None, option: str) -> int | None:
    if text is None:
        return None
    with parsing_option(option):
        found = parse_whole_seconds(text)
    if not 0 < found <= limits.LIFECYCLE_AGE_S_MAX:
        raise typer.BadParameter(f"{text!r} is not an age such as 90min, 12h, 7d or 180d", param_hint=option)
    return found


def _parse_size(text: str | None, option: str) -> int | None:
    if text is None:
        return None
    with parsing_option(option):
        return parse_size(text)


def _rule_table(directories: list[Lifecycle]) -> list[str]:
    rows = [
        (one.path, _label(one, rule), _filter(rule), _expiration(rule), _history(rule))
        for one in directories
        for rule in one.rules
    ]
    return output.format_table(("PATH", "ID", "FILTER", "EXPIRE", "HISTORY"), rows)


def _label(lifecycle: Lifecycle, rule: LifecycleRule) -> str:
    if not rule.enabled:
        return f"{rule.id} (disabled)"
    return f"{rule.id} (paused)" if lifecycle.paused else rule.id


def _filter(rule: LifecycleRule) -> str:
    parts = [f"{rule.prefix}*", *(f"{key}={value}" for key, value in rule.tags.items())]
    bounds = ((">", rule.larger_than), ("<", rule.smaller_than))
    return " ".join(parts + [f"{sign}{output.human_bytes(size)}" for sign, size in bounds if size is not None])


def _expiration(rule: LifecycleRule) -> str:
    parts = [] if rule.expire_s is None else [format_duration(rule.expire_s)]
    if rule.expire_at_ms is not None:
        parts.append(f"from {datetime.fromtimestamp(rule.expire_at_ms / 1000, UTC):%Y-%m-%d %H:%M} UTC")
    return ", ".join(parts) or "never"


def _history(rule: LifecycleRule) -> str:
    parts = [] if rule.noncurrent_s is None else [format_duration(rule.noncurrent_s)]
    return ", ".join(parts + [f"keep {rule.noncurrent_keep}"] * bool(rule.noncurrent_keep)) or "default"


def _amounts(found: LifecyclePreview | LifecyclePass) -> str:
    return (
        f"{plural(found.files, 'file')} ({output.human_bytes(found.file_bytes)}) and "
        f"{plural(found.versions, 'old version')} ({output.human_bytes(found.version_bytes)})"
    )


async def _status(client: AsyncClient, lifecycle: Lifecycle) -> str:
    if lifecycle.paused:
        return "PAUSED, so nothing is deleted. Review the rules, and run `raftfs lifecycle resume`"
    text = "no pass has finished yet"
    if (last := lifecycle.last_pass) is not None:
        text = f"the last pass, at {output.local_time(last.finished_ms)}, deleted {_amounts(last)}"
        text += f"; object lock retains {plural(last.locked, 'more version')}" if last.locked else ""
    if not lifecycle.overdue_s:
        return text
    text += f"; OVERDUE by {timedelta(seconds=lifecycle.overdue_s)}"
    with suppress(RaftfsError):  # for example, if there is no leader
        due = await client.admin.lifecycle.preview(lifecycle.path, lifecycle.rules, pages_max=_OVERDUE_PAGES_MAX)
        text += f", with {'' if due.next is None else 'at least '}{_amounts(due)} to delete"
    return f"{text}. Run `raftfs doctor`"
