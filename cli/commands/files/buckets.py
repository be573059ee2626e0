"""``raftfs bucket``: the top-level directories as S3 buckets, with their settings and usage."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Any, Final
lazy import json

import typer

from raftfs import limits
from raftfs.common.amounts import parse_count, parse_size
from raftfs.common.buckets import ObjectOwnership, PublicAccessBlock
from raftfs.common.disk import text_files
from raftfs.common.wording import plural
from raftfs.errors import Conflict, InvalidRequest, RaftfsError
from raftfs_cli.arguments import connection, history_limits
from raftfs_cli.arguments.amounts import parsing_option
from raftfs_cli.arguments.completion import complete_bucket_name, complete_local_path
from raftfs_cli.arguments.store_paths import to_store_path
from raftfs_cli.commands.files.history_policies import change_limits, confirm_lowering
from raftfs_cli.terminal import output
from raftfs_cli.terminal.bucket_details import describe_bucket, describe_history, describe_versioning
from raftfs_cli.terminal.confirmation import Confirmation, Yes
from raftfs_cli.terminal.public_access import SEARCH_S, find_command, reporting_activation
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.transfer import for_each
lazy from raftfs.models.bucket_policy import parse_new_policy
lazy from raftfs.models.buckets import CORS_METHODS, Bucket, BucketSettings, CorsRule
lazy from raftfs.models.public_access import PublicAccess, describe_remaining
lazy from raftfs.models.validation import build_model
lazy from raftfs_cli.provisioning.cors_file import parse_cors_document

app = typer.Typer(help="Manage S3 buckets, which are the top-level directories.", no_args_is_help=True)

_NONE: Final = "none"
_UNKNOWN: Final = "?"
_BLOCK_NAMES: Final = PublicAccessBlock.__struct_fields__


def _strip_to_name(given: str) -> str:
    return to_store_path(given).strip("/")


def _file_option(help: str) -> Any:
    return typer.Option(metavar="FILE", autocompletion=complete_local_path, help=f"{help}, or `none`.")


_Name = Annotated[
    str,
    typer.Argument(
        metavar="NAME", help="The bucket's name.", autocompletion=complete_bucket_name, callback=_strip_to_name
    ),
]
_ExpendableHistory = Annotated[
    bool | None,
    typer.Option(
        "--expendable-history/--no-expendable-history",
        help="Prune the oldest history of this unversioned bucket when a disk runs low.",
    ),
]
_ObjectLock = Annotated[
    bool,
    typer.Option("--object-lock", help="Enable object lock and versioning. Neither can be disabled afterwards."),
]


@app.command()
@connection.with_client_options
def create(
    name: _Name,
    versioning: Annotated[bool, typer.Option("--versioning", help="Enable versioning, and keep all versions.")] = False,
    object_lock: _ObjectLock = False,
) -> None:
    """Create a private bucket. `raftfs bucket set` changes its other settings.

    Without versioning, its history is expendable: old versions and deleted files are pruned early if a disk runs low.
    """
    settings: dict[str, Any] = {"versioning": "Enabled"} if versioning else {}
    bucket = connection.run_with_client(lambda client: client.buckets.create(name, object_lock=object_lock, **settings))
    output.result(bucket, f"created bucket {bucket.name}")
    _note_missing_policy(bucket)


@app.command("list")
@connection.with_client_options
def list_buckets() -> None:
    """List the buckets with their usage and main settings."""
    found = connection.run_with_client(_list_with_access)
    rows = [
        (
            one.name,
            one.quota.files,
            output.human_bytes(one.quota.bytes),
            output.human_bytes(one.quota.kept_bytes),
            "?" if one.history_bytes is None else output.human_bytes(one.history_bytes),
            describe_versioning(one),
            describe_history(one),
            _summarize_access(one, access),
        )
        for one, access in found
    ]
    heads = ("NAME", "FILES", "SIZE", "KEPT", "HISTORY SIZE", "VERSIONING", "HISTORY", "PUBLIC")
    shown = [_bucket_json(one, access) for one, access in found]
    output.result({"buckets": shown}, *output.format_table(heads, rows, right=[1, 2, 3, 4]))
    if any(row[-1] == _UNKNOWN for row in rows) and not output.is_json_mode():
        output.say(
            f"note: PUBLIC {_UNKNOWN} means no share or policy; {find_command('/')} checks the ACLs of all files"
        )


async def _list_with_access(client: AsyncClient) -> list[tuple[Bucket, PublicAccess | None]]:
    found = await client.buckets.list(history_bytes=True)
    access_by_name = {}

    async def explain(name: str) -> None:
        access_by_name[name] = await client.shares._explain_if_permitted(f"/{name}", search_s=0)

    await for_each([one.name for one in found], explain, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
    return [(one, access_by_name[one.name]) for one in found]


def _summarize_access(bucket: Bucket, access: PublicAccess | None) -> str:
    if bucket.is_public or (access is not None and access.in_effect):
        return "yes"
    return "no" if access is not None and access.is_complete else _UNKNOWN


def _bucket_json(bucket: Bucket, access: PublicAccess | None) -> dict[str, Any]:
    if access is None:
        return bucket.model_dump()
    return bucket.model_dump() | {"is_public": bool(access.in_effect), "public_access": access}


async def _read_bucket(client: AsyncClient, name: str) -> tuple[Bucket, PublicAccess | None]:
    bucket = await client.buckets.show(name)
    search_s = None if bucket.is_public else SEARCH_S
    return bucket, await client.shares._explain_if_permitted(f"/{name}", search_s=search_s)


@app.command()
@connection.with_client_options
def show(name: _Name) -> None:
    """Show the settings and usage of a bucket. With --json, this includes the text of its policy."""
    bucket, access = connection.run_with_client(lambda client: _read_bucket(client, name))
    output.result(_bucket_json(bucket, access), *describe_bucket(bucket, access))


@dataclass
class _Changes:
    """What ``bucket set`` was asked to change. ``settings`` and ``quota`` are the client's keyword arguments."""

    settings: dict[str, Any] = field(default_factory=dict)
    tags: dict[str, str] = field(default_factory=dict)  # an empty value deletes a tag
    history: history_limits.HistoryLimits = field(default_factory=dict)
    quota: dict[str, int | None] = field(default_factory=dict)
    object_lock: bool = False
    public: bool | None = None
    policy: str | None = None  # "" deletes it


@app.command("set")
@connection.with_client_options
def set_(
    name: _Name,
    versioning: Annotated[
        bool | None,
        typer.Option("--versioning/--suspend-versioning", help="Enabling it makes the history policy unlimited."),
    ] = None,
    history_age: Annotated[str | None, typer.Option(metavar="AGE", help=history_limits.AGE_HELP)] = None,
    history_versions: Annotated[str | None, typer.Option(metavar="N", help=history_limits.VERSIONS_HELP)] = None,
    expendable_history: _ExpendableHistory = None,
    public: Annotated[
        bool | None,
        typer.Option(
            "--public/--private",
            help="Let anyone list and read it, or end its public shares, policy and ACLs.",
        ),
    ] = None,
    policy: Annotated[str | None, _file_option("An S3 bucket policy")] = None,
    block_public: Annotated[
        str | None,
        typer.Option(
            metavar="WHAT", help=f"The public access block: `all`, `none`, or some of {', '.join(_BLOCK_NAMES)}."
        ),
    ] = None,
    cors_origin: Annotated[
        list[str] | None,
        typer.Option(metavar="ORIGIN", help="Replace the CORS rules with one that allows this origin. Repeatable."),
    ] = None,
    cors: Annotated[str | None, _file_option("CORS rules in JSON, as on AWS or with the keys of apply files")] = None,
    tag: Annotated[
        list[str] | None, typer.Option(metavar="KEY=VALUE", help="Set a tag; KEY= deletes it. Repeatable.")
    ] = None,
    notifications: Annotated[str | None, _file_option("A JSON list of notification rules")] = None,
    ownership: Annotated[ObjectOwnership | None, typer.Option(help="BucketOwnerEnforced disables ACLs.")] = None,
    quota_bytes: Annotated[
        str | None, typer.Option(metavar="SIZE", help="Maximum total size, such as 10G, or `unlimited`.")
    ] = None,
    quota_files: Annotated[
        str | None, typer.Option(metavar="N", help="Maximum number of files, or `unlimited`.")
    ] = None,
    object_lock: _ObjectLock = False,
    yes: Yes = False,
) -> None:
    """Change settings of a bucket. Those that you omit stay as they are.

    The history policy and object lock require the admin role for the bucket, the quota requires admin:/, and the rest
    requires the writer role. Lowering the history policy permanently deletes versions.
    """
    changes = _Changes(
        settings=_parse_settings(versioning, block_public, cors_origin, cors, notifications, ownership),
        tags=_parse_tags(tag or []),
        history=history_limits.parse_history_options(history_age, history_versions, prefix="--history-"),
        quota=_parse_quota(quota_files, quota_bytes),
        object_lock=object_lock,
        public=public,
        policy=None if policy is None else _read_policy(policy, name),
    )
    if expendable_history is not None:
        changes.settings["expendable_history"] = expendable_history
    if changes == _Changes():
        raise typer.BadParameter("specify at least one setting")
    if changes.history:
        confirm_lowering(f"/{name}", changes.history, yes=yes)
    bucket, access = connection.run_with_client(lambda client: _apply_changes(client, name, changes))
    output.result(_bucket_json(bucket, access), *describe_bucket(bucket, access))
    if versioning or object_lock:
        _note_missing_policy(bucket)
    if public is False and not changes.policy and access is not None and access.in_effect:
        raise Conflict(describe_remaining(access.path, access.in_effect))
    if public and access is not None and any(source.is_denied for source in access.sources):
        output.say(f"raftfs: the Deny in the policy of {name} still applies")
    elif public and not _is_listable(bucket, access):
        raise Conflict(
            f"{name} has a public share, but is not public, because its public access block or the cluster has "
            "ignore_public_acls: change that with --block-public or `raftfs cluster settings`"
        )


def _is_listable(bucket: Bucket, access: PublicAccess | None) -> bool:
    return bucket.is_public if access is None else any(source.covers == "entry" for source in access.in_effect)


def _parse_settings(
    versioning: bool | None,
    block: str | None,
    origins: list[str] | None,
    cors: str | None,
    notifications: str | None,
    ownership: str | None,
) -> dict[str, Any]:
    if origins and cors is not None:
        raise typer.BadParameter("--cors-origin cannot be combined with --cors")
    settings: dict[str, Any] = {}
    if versioning is not None:
        settings["versioning"] = "Enabled" if versioning else "Suspended"
    if block is not None:
        settings["public_access_block"] = _parse_block(block)
    if origins:  # scripts need the ETag to complete a multipart upload
        settings["cors"] = [CorsRule(origins=origins, methods=list(CORS_METHODS), headers=["*"], exposed=["ETag"])]
    if cors is not None:
        settings["cors"] = None if cors == _NONE else parse_cors_document(_read_json(cors), cors)
    if notifications is not None:
        settings["notifications"] = _read_json(notifications)
    if ownership is not None:
        settings["ownership"] = ownership
    build_model(BucketSettings, **settings)  # before anything is changed
    return settings


def _parse_block(text: str) -> PublicAccessBlock | None:
    if text == _NONE:
        return None
    names = _BLOCK_NAMES if text == "all" else [one.strip() for one in text.split(",")]
    for name in names:
        if name not in _BLOCK_NAMES:
            choices = ", ".join(_BLOCK_NAMES)
            raise typer.BadParameter(f"{name!r} is not all, none or one of {choices}", param_hint="--block-public")
    return PublicAccessBlock(**dict.fromkeys(names, True))


def _read_text(file: str) -> str:
    try:
        return text_files.read(Path(file))
    except text_files.NotTextError as error:
        raise InvalidRequest(f"{file}: {error}") from None


def _read_json(file: str) -> Any:
    if file == _NONE:
        return None
    try:
        return json.loads(_read_text(file))
    except json.JSONDecodeError as error:
        raise InvalidRequest(f"{file} is not valid JSON: {error}") from None


def _read_policy(file: str, bucket: str) -> str:
    if file == _NONE:
        return ""
    document = _read_text(file)
    try:
        parse_new_policy(document, bucket)
    except ValueError as error:
        raise InvalidRequest(f"{file}: {error}") from None
    return document


def _parse_tags(pairs: list[str]) -> dict[str, str]:
    tags = {}
    for pair in pairs:
        key, equals, value = pair.partition("=")
        if not key or not equals:
            raise typer.BadParameter(f"{pair!r} is not of the form KEY=VALUE", param_hint="--tag")
        tags[key] = value
    return tags


def _parse_quota(files: str | None, size: str | None) -> dict[str, int | None]:
    no_limit = ("unlimited", _NONE)  # as in apply files, and as in ``raftfs quota``
    quota = {}
    if files is not None:
        with parsing_option("--quota-files"):
            quota["files_max"] = None if files in no_limit else parse_count(files)
    if size is not None:
        with parsing_option("--quota-bytes"):
            quota["bytes_max"] = None if size in no_limit else parse_size(size)
    return quota


async def _apply_changes(client: AsyncClient, name: str, changes: _Changes) -> tuple[Bucket, PublicAccess | None]:
    """The changes are not atomic, so an error names those that were made before it."""
    present = await client.buckets.show(name)
    if changes.public and changes.settings.get("ownership", present.ownership) == "BucketOwnerEnforced":
        raise Conflict("the ownership BucketOwnerEnforced disables ACLs: use --policy, or change --ownership")
    is_versioned = present.versioning or changes.settings.get("versioning") or changes.object_lock
    if changes.settings.get("expendable_history") and is_versioned:
        raise Conflict(
            "the history of a versioned bucket cannot be expendable: delete its old versions with a lifecycle rule"
        )
    done = []
    try:
        async with reporting_activation(client, f"/{name}", changes.settings):
            async for subject in _run_steps(client, present, changes):
                done.append(subject)  # the error needs the partial list
    except RaftfsError as error:
        if done:
            error.detail += f"; already changed: {', '.join(done)}"
            error.outcome = None
        raise
    return await _read_bucket(client, name)


async def _run_steps(client: AsyncClient, present: Bucket, changes: _Changes) -> AsyncIterator[str]:
    """Make the changes, and yield the subject of each. Public access is ended first and granted last."""
    name = present.name
    path = f"/{name}"
    if changes.public is False:
        await client.buckets.make_private(name)
        yield "public access"
    if changes.policy == "":
        await client.buckets.set_policy(name, None)
        yield "policy"
    if changes.tags:
        tags = {key: value for key, value in (present.tags or {}).items() if key not in changes.tags}
        tags |= {key: value for key, value in changes.tags.items() if value}
        await client.buckets.set(name, if_match=present.revision, tags=tags or None, **changes.settings)
        yield ", ".join(["tags", *changes.settings])
    elif changes.settings:
        await client.buckets.set(name, **changes.settings)
        yield ", ".join(changes.settings)
    if changes.object_lock and present.object_lock is None:
        await client.admin.retention.enable(path)
        yield "object lock"
    if changes.history:  # after versioning, which resets it
        await change_limits(client, path, changes.history)
        yield "history policy"
    if changes.quota:
        quota = {"files_max": present.quota.files_max, "bytes_max": present.quota.bytes_max, **changes.quota}
        await client.admin.quotas.set(path, files_max=quota["files_max"], bytes_max=quota["bytes_max"])
        yield "quota"
    if changes.policy:
        await client.buckets.set_policy(name, changes.policy)
        yield "policy"
    if changes.public:
        await client.shares.create(path, public=True)
        yield "public share"


def _note_missing_policy(bucket: Bucket) -> None:
    if bucket.versioning == "Enabled" and bucket.history_policy is None and not output.is_json_mode():
        output.say(
            f"note: {bucket.name} has no history policy, so its versions expire with the cluster's history. To keep "
            f"them, run `raftfs history-policy set /{bucket.name} --unlimited`"
        )


@app.command()
@connection.with_client_options
def delete(
    name: _Name,
    force: Annotated[bool, typer.Option("--force", help="Also delete its files and versions.")] = False,
    yes: Yes = False,
) -> None:
    """Delete a bucket that has no files and no versions, and end its share links and public access.

    `raftfs trash restore` can restore the bucket for as long as the cluster's history lasts, 30 days by default.
    After that, its versions are permanently deleted.
    """
    confirmation = Confirmation(yes=yes)
    if force and confirmation.is_interactive:
        usage = connection.run_with_client(lambda client: client.buckets.show(name)).quota
        if usage.files or usage.kept_files:
            contents = f"{plural(usage.files, 'file')} and {plural(usage.kept_files, 'kept version')}"
            confirmation.warn(f"this deletes {name} with {contents}")
    confirmation.ask_if_warned()
    connection.run_with_client(lambda client: client.buckets.delete(name, force=force))
    output.result({"deleted": name}, f"deleted bucket {name}")
