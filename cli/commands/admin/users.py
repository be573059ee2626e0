"""``raftfs user``, ``raftfs policy`` and ``raftfs service-account``: S3 keys whose permissions come from policies."""

from pathlib import Path
from typing import Annotated

import typer

from raftfs.common.disk import text_files
from raftfs.common.redaction import redact
from raftfs.errors import AlreadyExists, ConfigError, Forbidden
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.credentials import parse_expiry, public_shares_among, report_public_shares
from raftfs_cli.commands.admin.tokens import read_s3_secret
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.common.net.tokens import CHOSEN_S3_SECRET, CHOSEN_S3_SECRET_RULE, make_s3_secret
lazy from raftfs.models import ShareEntry
lazy from raftfs.models.users import AccessPolicy, ServiceAccount, User

user_app = typer.Typer(help="Manage users: S3 keys whose permissions come from access policies.")
policy_app = typer.Typer(help="Manage the access policies of users, which are written as IAM policies.")
account_app = typer.Typer(help="Manage service accounts: S3 keys that depend on a user or another key.")

_UserName = Annotated[str, typer.Argument(metavar="USER", help="Name of the user, which is its access key ID.")]
_AccountName = Annotated[str, typer.Argument(metavar="NAME", help="Access key ID of the service account.")]
_PolicyName = Annotated[str, typer.Argument(metavar="POLICY", help="Name of the policy.")]
_PolicyNames = Annotated[list[str], typer.Argument(metavar="POLICY...", help="Names as in `raftfs policy list`.")]
_SecretFile = Annotated[
    Path | None,
    typer.Option("--secret-from", metavar="FILE", help="Use the secret in this file (- for standard input)."),
]
_SecretVariable = Annotated[
    str | None, typer.Option(metavar="VARIABLE", help="Use the secret in this environment variable.")
]
_Enabled = Annotated[
    bool | None, typer.Option("--enable/--disable", help="Accept or reject its requests.", show_default=False)
]
_PolicyFile = Annotated[Path | None, typer.Option(metavar="FILE", help="Restrict it to the IAM policy in this file.")]


@policy_app.command("set")
@connection.with_client_options
def set_policy(
    name: _PolicyName, file: Annotated[Path, typer.Argument(metavar="FILE", help="JSON file with an IAM policy.")]
) -> None:
    """Create or replace a policy. The permissions of its users change immediately."""
    document = _read_document(file)
    policy = connection.run_with_client(lambda client: client.admin.policies.set(name, document))
    output.result(policy, f"{name}: {_rules_text(policy)}")
    _print_warnings(policy)


@policy_app.command("show")
@connection.with_client_options
def show_policy(name: _PolicyName) -> None:
    """Print the document of a policy."""
    policy = connection.run_with_client(lambda client: client.admin.policies.show(name))
    output.result(policy, *policy.document.splitlines())
    _print_warnings(policy)


@policy_app.command("list")
@connection.with_client_options
def list_policies() -> None:
    """List the policies, with the permissions to which they translate."""
    policies = connection.run_with_client(lambda client: client.admin.policies.list())
    rows = [(policy.name, _rules_text(policy)) for policy in policies]
    output.result(policies, *output.align_columns([("NAME", "PERMISSIONS"), *rows]))
    for policy in policies:
        _print_warnings(policy)


@policy_app.command("delete")
@connection.with_client_options
def delete_policy(name: _PolicyName) -> None:
    """Delete a policy that is not attached to any user."""
    connection.run_with_client(lambda client: client.admin.policies.delete(name))
    output.result({"deleted": name}, f"{name}: deleted")


@user_app.command("create")
@connection.with_client_options
def create_user(
    name: _UserName,
    policies: Annotated[list[str] | None, typer.Argument(metavar="[POLICY...]", help="Policies to attach.")] = None,
    secret_file: _SecretFile = None,
    secret_env: _SecretVariable = None,
) -> None:
    """Create a user, and print its secret unless you specify one. Without policies, it has no permissions."""
    chosen = _chosen_secret(secret_file, secret_env)
    secret = redact(chosen or _make_secret())

    async def work(client: AsyncClient) -> User:
        if any(user.name == name for user in await client.admin.users.list()):
            raise AlreadyExists(f"the user {name} exists: use `raftfs user set` to change it", outcome="not_applied")
        return await client.admin.users.set(name, secret=secret, policies=policies)

    _report_creation("user", connection.run_with_client(work), None if chosen else secret)


@user_app.command("set")
@connection.with_client_options
def edit_user(
    name: _UserName, enabled: _Enabled = None, secret_file: _SecretFile = None, secret_env: _SecretVariable = None
) -> None:
    """Enable or disable a user together with its service accounts and sessions, or replace its secret.
    Disabling it ends its share links permanently."""
    secret = redact(_chosen_secret(secret_file, secret_env))
    if secret is None and enabled is None:
        raise typer.BadParameter("specify --enable, --disable, --secret-from or --secret-env")

    async def work(client: AsyncClient) -> User:
        await client.admin.users.show(name)  # or a mistyped name would create a user
        return await client.admin.users.set(name, secret=secret, enabled=enabled)

    public = _find_public_shares(name) if enabled is False else []
    user = connection.run_with_client(work)
    output.result(user, f"{name}: changed; it is {_status_text(user)}")
    report_public_shares(name, public)


@user_app.command()
@connection.with_client_options
def attach(name: _UserName, policies: _PolicyNames) -> None:
    """Attach policies to a user."""
    changed = connection.run_with_client(lambda client: client.admin.users.attach(name, policies))
    output.result({"attached": changed}, f"{name}: attached {', '.join(changed) or 'nothing new'}")


@user_app.command()
@connection.with_client_options
def detach(name: _UserName, policies: _PolicyNames) -> None:
    """Detach policies from a user."""
    changed = connection.run_with_client(lambda client: client.admin.users.detach(name, policies))
    output.result({"detached": changed}, f"{name}: detached {', '.join(changed) or 'nothing'}")


@user_app.command("list")
@connection.with_client_options
def list_users() -> None:
    """List the users."""
    users = connection.run_with_client(lambda client: client.admin.users.list())
    rows = [(user.name, _status_text(user), " ".join(user.policies) or "none") for user in users]
    output.result(users, *output.align_columns([("NAME", "STATUS", "POLICIES"), *rows]))


@user_app.command("delete")
@connection.with_client_options
def delete_user(name: _UserName) -> None:
    """Delete a user, and revoke its service accounts, sessions and share links."""
    public = _find_public_shares(name)
    connection.run_with_client(lambda client: client.admin.users.delete(name))
    output.result({"deleted": name}, f"{name}: deleted")
    report_public_shares(name, public)


@account_app.command("create")
@connection.with_client_options
def create_account(
    name: _AccountName,
    parent: Annotated[str, typer.Argument(metavar="PARENT", help="The user or other key on which it depends.")],
    policy: _PolicyFile = None,
    expires: Annotated[
        str | None, typer.Option(metavar="TIME", help="Expire after this time, such as 12h or 30d.")
    ] = None,
    secret_file: _SecretFile = None,
    secret_env: _SecretVariable = None,
) -> None:
    """Create a service account, and print its secret unless you specify one. It never has more permissions than its
    parent, and is revoked with it."""
    chosen = _chosen_secret(secret_file, secret_env)
    secret = redact(chosen or _make_secret())
    document = None if policy is None else _read_document(policy)
    expires_s = parse_expiry(expires)
    account = connection.run_with_client(
        lambda client: client.admin.service_accounts.create(
            name, secret, parent=parent, policy=document, expires_s=expires_s
        )
    )
    _report_creation("service account", account, None if chosen else secret)
    _print_warnings(account)


@account_app.command("set")
@connection.with_client_options
def edit_account(
    name: _AccountName,
    enabled: _Enabled = None,
    policy: _PolicyFile = None,
    inherit: Annotated[bool, typer.Option("--inherit", help="Give it all of its parent's permissions.")] = False,
    secret_file: _SecretFile = None,
    secret_env: _SecretVariable = None,
) -> None:
    """Enable or disable a service account, or replace its policy or its secret."""
    secret = redact(_chosen_secret(secret_file, secret_env))
    document = None if policy is None else _read_document(policy)
    if inherit:
        if policy is not None:
            raise typer.BadParameter("cannot be combined with --policy", param_hint="--inherit")
        document = ""
    if (secret, enabled, document) == (None, None, None):
        raise typer.BadParameter("specify --enable, --disable, --policy, --inherit, --secret-from or --secret-env")
    public = _find_public_shares(name) if enabled is False else []
    account = connection.run_with_client(
        lambda client: client.admin.service_accounts.set(name, secret=secret, policy=document, enabled=enabled)
    )
    output.result(account, f"{name}: changed; it is {_status_text(account)}")
    report_public_shares(name, public)
    _print_warnings(account)


@account_app.command("list")
@connection.with_client_options
def list_accounts(
    parent: Annotated[str | None, typer.Argument(metavar="[PARENT]", help="List only those of this parent.")] = None,
) -> None:
    """List the service accounts, with their current permissions."""
    accounts = connection.run_with_client(lambda client: client.admin.service_accounts.list(parent))
    rows = [
        (one.name, one.parent, _status_text(one), output.utc_date(one.expires_ms), _grants_text(one))
        for one in accounts
    ]
    output.result(accounts, *output.align_columns([("NAME", "PARENT", "STATUS", "EXPIRES", "PERMISSIONS"), *rows]))


@account_app.command("delete")
@connection.with_client_options
def delete_account(name: _AccountName) -> None:
    """Revoke a service account and its share links."""
    public = _find_public_shares(name)
    connection.run_with_client(lambda client: client.admin.service_accounts.delete(name))
    output.result({"deleted": name}, f"{name}: deleted")
    report_public_shares(name, public)


def _find_public_shares(name: str) -> list[ShareEntry]:
    """Call this first, because the caller may be about to end its own access."""
    try:
        return public_shares_among(connection.run_with_client(lambda client: client.shares.list(token=name)))
    except Forbidden:  # a user without policies can still manage its service accounts
        return []


def _read_document(file: Path) -> str:
    try:
        document = text_files.read(file)
    except text_files.NotTextError as error:
        raise ConfigError(f"the policy cannot be read from {file}: {error}") from None
    if not document.strip():  # an empty document would remove the policy of a service account
        raise ConfigError(f"{file} is empty, but must contain an IAM policy")
    return document


def _chosen_secret(file: Path | None, variable: str | None) -> str | None:
    if file is not None and variable is not None:
        raise typer.BadParameter("cannot be combined with --secret-from", param_hint="--secret-env")
    secret = redact(read_s3_secret(file, variable))
    if secret is not None and not CHOSEN_S3_SECRET.fullmatch(secret):
        raise ConfigError(CHOSEN_S3_SECRET_RULE)
    return secret


def _make_secret() -> str:
    return make_s3_secret()


def _report_creation(noun: str, created: User | ServiceAccount, generated_secret: str | None) -> None:
    if generated_secret is None:
        output.result(created, f"created {noun} {created.name}")
    else:
        output.result(created.model_dump() | {"secret": generated_secret}, generated_secret)


def _status_text(key: User | ServiceAccount) -> str:
    return "enabled" if key.enabled else "disabled"


def _grants_text(holder: AccessPolicy | ServiceAccount) -> str:
    return " ".join(f"{grant.role}:{grant.prefix}" for grant in holder.grants) or "no permissions"


def _rules_text(policy: AccessPolicy) -> str:
    denials = " ".join(f"{denial.role}:{denial.prefix}" for denial in policy.denials)
    return f"{_grants_text(policy)}; denies {denials}" if denials else _grants_text(policy)


def _print_warnings(holder: AccessPolicy | ServiceAccount) -> None:
    for warning in holder.warnings:
        output.say(f"raftfs: warning: {holder.name}: {warning}")
