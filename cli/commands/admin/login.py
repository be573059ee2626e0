"""``raftfs login`` and ``raftfs logout``: single sign-on on the command line."""

import os
from contextlib import suppress
from dataclasses import replace
from typing import Annotated, Final, Literal

import typer

from raftfs.client import connections, environment, stored_sessions
from raftfs.client.stored_sessions import StoredSession
from raftfs.errors import (
    ConfigError,
    ProviderUnavailable,
    RaftfsError,
    SignInFailed,
    Unauthorized,
    Unavailable,
)
from raftfs_cli import selection
from raftfs_cli.arguments import connection
from raftfs_cli.commands.admin.credentials import grants_text
from raftfs_cli.commands.admin.tokens import person_text
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.http.session_keeper import fetch_cluster_identity
lazy from raftfs.common.net.tokens import read_jwt
lazy from raftfs.models.sign_in import Credential, ProviderDetails
lazy from raftfs_cli.commands.admin import browser_sign_in

Flow = Literal["auto", "device", "redirect"]
_REDIRECT_PORT_DEFAULT: Final = 7430
_DEVICE_FLOW_ERRORS: Final = (SignInFailed, ProviderUnavailable)
"""A provider may offer the flow, but not to this client or not now."""


@connection.with_client_options
def login(
    provider: Annotated[
        str | None, typer.Option(metavar="NAME", help="The identity provider, if the cluster has several.")
    ] = None,
    flow: Annotated[
        Flow,
        typer.Option(
            "--flow",
            metavar="FLOW",
            help="device (confirm a code in any browser), redirect (the browser returns to this machine), or auto "
            "(device if the provider allows it).",
        ),
    ] = "auto",
    port: Annotated[
        int,
        typer.Option(
            "--port",
            metavar="PORT",
            min=0,
            max=65535,
            help="Port of the redirect URI http://127.0.0.1:PORT/callback; 0 picks a free one.",
        ),
    ] = _REDIRECT_PORT_DEFAULT,
    no_browser: Annotated[bool, typer.Option("--no-browser", help="Print the URL instead of opening it.")] = False,
    jwt: Annotated[
        str | None, typer.Option(metavar="@FILE", help="Sign in with a workload's JWT instead of a browser.")
    ] = None,
) -> None:
    """Sign in through an identity provider (single sign-on).

    The session is stored for your user. Commands, mounts and Python programs use it for the same connection or
    endpoints, unless they are given a token.
    """

    async def work(client: AsyncClient) -> Credential:
        cluster = await _fetch_cluster_identity(client)
        if cluster is None:
            raise Unavailable("the cluster does not serve requests yet: see `raftfs cluster status`")
        if jwt is not None:
            session = await client.auth.login_with_jwt(read_jwt(jwt), provider=provider)
        else:
            chosen = await client.auth.provider(await _choose_provider(client, provider))
            session = await _run_flow(client, chosen, flow, port, may_open_browser=not no_browser)
        options = client.options
        earlier = [
            one for one in stored_sessions.load_all() if (one.cluster, one.connection) == (cluster, options.connection)
        ]
        stored_sessions.save(
            StoredSession(cluster, [*options.endpoints], options.cert, session.secret, options.connection)
        )
        for one in earlier:  # otherwise it would outlive `raftfs logout`
            if one.applies_to(options.endpoints, None, options.connection):
                try:
                    await _revoke(client, one)
                except RaftfsError as error:
                    output.say(f"raftfs: the previous session may stay valid until it expires: {error.detail}")
        return session

    found = connection.run_with_client(work)
    shown = f"signed in as {person_text(found)} until {output.local_time(found.expires_ms)}: {grants_text(found)}"
    output.result(found.model_dump(exclude={"secret"}), shown)
    if not output.is_json_mode():
        _warn_if_session_is_overridden()


def _warn_if_session_is_overridden() -> None:
    if (name := selection.current_connection()) is not None:
        saved = connections.load().require(name)
        if saved.token or saved.jwt:
            field = "token" if saved.token else "jwt"
            output.say(
                f"raftfs: the connection's {field} takes precedence: run `raftfs connection set {name} --unset {field}`"
            )
        return
    for variable in (environment.TOKEN_VARIABLE, environment.JWT_VARIABLE):
        if os.environ.get(variable):
            output.say(f"raftfs: {variable} is set, and takes precedence: unset it to use this session")


@connection.with_client_options
def logout() -> None:
    """Revoke the session of `raftfs login`, and delete it from this machine. Personal keys stay valid."""

    async def work(client: AsyncClient) -> bool:
        options = client.options
        found = [
            one for one in stored_sessions.load_all() if one.applies_to(options.endpoints, None, options.connection)
        ]
        if not found:
            return False
        try:
            cluster = await _fetch_cluster_identity(client)
            found = [one for one in found if one.cluster == cluster]
            for one in found:
                await _revoke(client, one)
        except RaftfsError as error:
            error.detail = f"the session was deleted here, but may stay valid until it expires: {error.detail}"
            raise
        finally:
            for one in found:
                stored_sessions.delete(one)
        return bool(found)

    was_signed_in = connection.run_with_client(work)
    output.result({"signed_out": was_signed_in}, "signed out" if was_signed_in else "not signed in at these endpoints")


async def _fetch_cluster_identity(client: AsyncClient) -> str | None:
    return await fetch_cluster_identity(client._transport.fetch_without_session, client.options)


async def _revoke(client: AsyncClient, session: StoredSession) -> None:
    async with type(client)._from_options(replace(client.options, token=session.token)) as owner:
        with suppress(Unauthorized):  # it has expired
            await owner.auth.logout()


async def _choose_provider(client: AsyncClient, name: str | None) -> str:
    names = [one.name for one in await client.auth.providers() if one.client_id is not None]
    if not names:
        raise ConfigError(
            "this cluster has no identity provider for people: ask an administrator for an access token, or to add "
            "[[auth.providers]] to the nodes' configuration"
        )
    if name in names or (name is None and len(names) == 1):
        return name or names[0]
    raise ConfigError(f"choose an identity provider with --provider: {', '.join(names)}")


async def _run_flow(
    client: AsyncClient, provider: ProviderDetails, flow: Flow, port: int, *, may_open_browser: bool
) -> Credential:
    use_browser = may_open_browser and browser_sign_in.has_browser()
    if flow == "device" or (flow == "auto" and provider.device_flow):
        try:
            device = await client.auth.start_device_login(provider.name)
        except _DEVICE_FLOW_ERRORS as error:
            if flow == "device" or provider.authorization_endpoint is None:
                raise
            output.say(f"The device flow is not available ({error.detail}).")
        else:
            url = device.verification_uri_complete or device.verification_uri
            browser_sign_in.show_url(f"To sign in, confirm the code {device.user_code} at:", url, use_browser)
            return await client.auth.login_with_device(provider.name, device)
    if not use_browser:  # nothing listens, so no port can be picked
        port = port or _REDIRECT_PORT_DEFAULT
    return await browser_sign_in.sign_in_by_redirect(client, provider, port, use_browser)
