"""The browser's part of ``raftfs login``: opening a URL, and the authorization code flow with PKCE (RFC 8252)."""

import asyncio
import base64
import hashlib
import os
import secrets
import sys
import threading
import webbrowser
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import parse_qsl

from yarl import URL

from raftfs.client import AsyncClient
from raftfs.errors import ConfigError, SignInFailed
from raftfs.models.sign_in import Credential, ProviderDetails
from raftfs_cli.terminal import output

LOGIN_WAIT_S_MAX: Final = 600.0  # how long `raftfs login` waits for the browser's redirect

_HOST: Final = "127.0.0.1"
_RESPONSE: Final = "HTTP/1.1 {}\r\nContent-Type: text/plain\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n{}\n"


def has_browser() -> bool:
    """Return True if a browser can be opened. Without a display, ``webbrowser`` would start one in the terminal."""
    if any(map(os.environ.get, ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"))):
        return True
    return sys.platform in ("darwin", "win32") and "SSH_CONNECTION" not in os.environ


def show_url(instruction: str, url: str, use_browser: bool) -> None:
    output.say(instruction)
    output.say(f"  {url}")
    if use_browser and url.startswith(("https://", "http://")):  # another scheme could start any program
        threading.Thread(target=webbrowser.open, args=(url,), daemon=True).start()  # may wait until the browser exits


async def sign_in_by_redirect(
    client: AsyncClient, provider: ProviderDetails, port: int, use_browser: bool
) -> Credential:
    """Run the authorization code flow. Without a browser on this machine, the user pastes the URL of the redirect."""
    if provider.authorization_endpoint is None:
        raise SignInFailed(f"the provider {provider.name} does not offer the authorization code flow")
    endpoint = URL(provider.authorization_endpoint)
    state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
    challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")

    def start(actual_port: int) -> str:
        redirect_uri = f"http://{_HOST}:{actual_port}/callback"
        url = endpoint.update_query(
            response_type="code",
            client_id=provider.client_id or "",
            scope=" ".join(provider.scopes),
            state=state,
            nonce=nonce,
            redirect_uri=redirect_uri,
            code_challenge=challenge,
            code_challenge_method="S256",
        )
        show_url("To sign in, open:", str(url), use_browser)
        return redirect_uri

    if use_browser:
        redirect_uri, result = await _listen_for_redirect(port, state, start)
    else:
        redirect_uri = start(port)
        output.say(f"The browser then fails to load a page at {_HOST}. Paste the address of that page here:")
        result = _parse_query(await _read_line())
    if result.get("state") != state:
        raise SignInFailed("this is not the address at which this sign-in ended: run `raftfs login` again")
    if result.get("iss", provider.issuer) != provider.issuer:
        raise SignInFailed(f"the response is from {result['iss']}, not from {provider.issuer}")
    if not result.get("code"):
        reason = result.get("error_description") or result.get("error") or "no reason given"
        raise SignInFailed(f"the provider {provider.name} rejected the sign-in: {reason}")
    return await client.auth.login_with_code(
        provider.name, result["code"], code_verifier=verifier, redirect_uri=redirect_uri, nonce=nonce
    )


async def _listen_for_redirect(port: int, state: str, start: Callable[[int], str]) -> tuple[str, Mapping[str, str]]:
    """Call ``start`` with the port, and return its result and the query of the first request that has ``state``."""
    redirected: asyncio.Future[Mapping[str, str]] = asyncio.get_running_loop().create_future()

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # A browser also opens spare connections, which are cancelled when the command ends.
        with suppress(OSError, EOFError, asyncio.LimitOverrunError, asyncio.CancelledError):
            head = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
            query = _parse_query(head.partition(" ")[2].partition(" ")[0])
            if query.get("state") == state and not redirected.done():
                writer.write(_RESPONSE.format("200 OK", "You can close this tab and return to the terminal.").encode())
                redirected.set_result(query)
            else:
                writer.write(_RESPONSE.format("404 Not Found", "No sign-in is waiting for this page.").encode())
        writer.close()

    try:
        server = await asyncio.start_server(respond, _HOST, port)
    except OSError:
        raise ConfigError(f"cannot listen on {_HOST}:{port}: choose another --port, or use --no-browser") from None
    try:
        redirect_uri = start(server.sockets[0].getsockname()[1])
        return redirect_uri, await asyncio.wait_for(redirected, LOGIN_WAIT_S_MAX)
    except TimeoutError:
        raise SignInFailed(
            "the browser did not return from the provider; if it runs on another machine, use --no-browser"
        ) from None
    finally:
        server.close()


async def _read_line() -> str:
    """Read a line of standard input in a thread that does not delay the exit after Ctrl-C."""
    loop = asyncio.get_running_loop()
    line: asyncio.Future[str] = loop.create_future()

    def read() -> None:
        data = b""
        with suppress(OSError):
            while not data.endswith(b"\n") and (byte := os.read(0, 1)):  # sys.stdin's lock would block the exit
                data += byte
        with suppress(RuntimeError):  # the loop has closed
            loop.call_soon_threadsafe(line.set_result, data.decode(errors="replace"))

    threading.Thread(target=read, daemon=True).start()
    return await asyncio.shield(line)


def _parse_query(url: str) -> Mapping[str, str]:
    return dict(parse_qsl(url.strip().partition("#")[0].partition("?")[2]))
