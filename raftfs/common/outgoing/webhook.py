"""Posts events to a URL, with the headers and the signature of Standard Webhooks (standardwebhooks.com)."""

import asyncio
import base64
import hmac
import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final, Self

import aiohttp
from yarl import URL

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.net.tls import verifying_context
from raftfs.common.net.tokens import read_secret_file
from raftfs.common.outgoing.proxies import proxy_for, with_netrc_credentials
from raftfs.common.outgoing.sessions import KeepaliveConnector
from raftfs.common.redaction import redact
from raftfs.common.thread_pool import to_thread
from raftfs.errors import ConfigError

log = logging.getLogger(__name__)

WEBHOOK_SECRET_BYTES_MIN: Final = 24  # of the secret that signs posted events
WEBHOOK_ANSWER_S_MAX: Final = 30.0  # an event that gets no response within this time is posted again
WEBHOOK_PAUSE_S_MIN: Final = 0.5  # before an event is posted again; doubled each time

_SECRET_HINT: Final = 'create a secret with `echo "whsec_$(openssl rand -base64 32)" > FILE`'
_SECRET_PREFIX: Final = "whsec_"
_SECRET_BYTES_MIN: Final = WEBHOOK_SECRET_BYTES_MIN
_RESPONSE_S_MAX: Final = WEBHOOK_ANSWER_S_MAX


class Webhook:
    """A webhook endpoint, used with ``async with``. Posts are signed with the key in the file ``secret``, and carry the
    token in the file ``token``, if these are given. Raises ConfigError for an invalid URL, secret or token."""

    def __init__(self, url: str, secret: Path | None, token: Path | None = None) -> None:
        try:
            self._url = URL(url)
        except ValueError:
            self._url = URL()
        if self._url.scheme not in ("http", "https") or not self._url.host:
            raise ConfigError("a webhook URL must begin with http:// or https://")
        if token is not None and self._url.user is not None:
            raise ConfigError("a webhook cannot have both a token and a user name in its URL")
        self._proxy = proxy_for(self._url)
        self._key = None if secret is None else _read_signing_key(secret)
        self._authorization = None if token is None else _read_authorization(token)

    async def __aenter__(self) -> Self:
        self._session = aiohttp.ClientSession(
            connector=KeepaliveConnector(ssl=verifying_context()),
            timeout=aiohttp.ClientTimeout(total=None),  # it would swallow a cancellation that coincides with it
            cookie_jar=aiohttp.DummyCookieJar(),
            proxy=self._proxy,
        )
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._session.close()

    async def post(self, id: str, body: bytes, what: str, on_failure: Callable[[str], None]) -> None:
        """Post a JSON event, retrying until it is accepted. ``id`` must be unique to the event. Each failure is
        reported to ``on_failure``, with ``what`` describing the event. The report omits the URL's path, which may be
        secret."""
        backoff = Backoff(WEBHOOK_PAUSE_S_MIN, limits.WEBHOOK_PAUSE_S_MAX)
        while (
            reason := await self._post_once_or_failure_reason(id.replace(".", "_"), body)
        ) is not None:  # dots delimit the signed text
            on_failure(f"could not deliver {what} to {self._url.host}: {reason}. Retrying in {backoff.delay_s:g} s")
            await backoff.sleep()

    async def _post_once_or_failure_reason(self, name: str, body: bytes) -> str | None:
        now = str(int(time.time()))
        headers = {"Content-Type": "application/json", "webhook-id": name, "webhook-timestamp": now}
        if self._key is not None:
            signature = base64.b64encode(hmac.digest(self._key, f"{name}.{now}.".encode() + body, "sha256")).decode()
            headers["webhook-signature"] = f"v1,{signature}"
        url = self._url
        if self._authorization is not None:
            headers["Authorization"] = self._authorization
        else:
            url = await to_thread(with_netrc_credentials, url)
        try:
            async with (
                asyncio.timeout(_RESPONSE_S_MAX),
                self._session.post(url, data=body, headers=headers, allow_redirects=False) as response,
            ):
                return None if response.status // 100 == 2 else f"status {response.status}"
        except TimeoutError:
            return f"no response within {_RESPONSE_S_MAX:g} s"
        except (aiohttp.ClientError, OSError) as error:
            return error.message if isinstance(error, aiohttp.ClientResponseError) else str(error)


def _read_authorization(path: Path) -> str:
    """Return the Authorization header for a token file. As on MinIO, a token without a scheme is a bearer token."""
    token = read_secret_file(path, "token")
    if not token or not token.isascii() or not token.isprintable():
        raise ConfigError(f"the token in {path} must be one line of ASCII characters")
    return redact(token if " " in token else f"Bearer {token}")


def _read_signing_key(path: Path) -> bytes:
    """Return the key in a secret file: the decoded base64 after ``whsec_``, or otherwise the text itself.

    The Standard Webhooks libraries also decode a secret without the prefix. Adding a second signature for them would
    break existing receivers that compare the whole header, so a warning is logged instead.
    """
    text = read_secret_file(path)
    key = redact(
        _decode_base64(text.removeprefix(_SECRET_PREFIX)) if text.startswith(_SECRET_PREFIX) else text.encode()
    )
    if key is None:
        raise ConfigError(
            f"cannot read the secret from {path}: the text after {_SECRET_PREFIX} is not base64; {_SECRET_HINT}"
        )
    if len(key) < _SECRET_BYTES_MIN:
        raise ConfigError(f"the secret in {path} is shorter than {_SECRET_BYTES_MIN} bytes; {_SECRET_HINT}")
    if not text.startswith(_SECRET_PREFIX):
        log.warning(
            "the secret in %s does not start with %s, so its text is used as the signing key. To verify signatures "
            "with a Standard Webhooks library, encode that text in base64, or %s",
            path,
            _SECRET_PREFIX,
            _SECRET_HINT,
        )
    return key


def _decode_base64(text: str) -> bytes | None:
    """Decode base64 that may be line-wrapped or unpadded. Return None if the text is not base64."""
    joined = "".join(text.splitlines()).rstrip("=")
    try:
        return base64.b64decode(joined + "=" * (-len(joined) % 4), validate=True)
    except ValueError:
        return None
