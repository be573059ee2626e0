"""``Credentials``: for whom a request is sent. Connections have no identity, except for a client certificate."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from raftfs.client.http.retry import NOT_SENT, AttemptFailure
from raftfs.common.net.addresses import in_the_clear
from raftfs.common.net.tokens import read_token
from raftfs.common.protocol.headers import ANONYMOUS_SCHEME, PROBE, S3_KEY_SCHEME
from raftfs.common.redaction import Secret
from raftfs.errors import Unavailable


@dataclass(frozen=True)
class Credentials:
    """Without any field, a request has the permissions of the channel's client certificate, if there is one.

    - ``token``: an access token, or ``@FILE``.
    - ``s3_key_digest``: names an S3 key, by its token's digest in hex, to a cluster without access control.
    - ``anonymous_bucket``: limits a gateway to the permissions that this bucket's policy gives everyone.
    - ``is_public``: limits reads to public paths, even with a certificate or without access control.
    - ``is_probe``: a gateway only wants to know what is public, so the nodes do not log a denial.
    - ``grants_digest``: the leader rejects a write unless the token has these grants, which a gateway has checked.
    """

    token: str | None = field(default=None, repr=False)
    s3_key_digest: str | None = None
    anonymous_bucket: str | None = None
    is_public: bool = False
    is_probe: bool = False
    grants_digest: str | None = None

    def current(self) -> Credentials:
        """Return these credentials with the token that their file, if any, holds now. Raises ConfigError."""
        if self.token is not None and self.token.startswith("@"):
            return replace(self, token=read_token(self.token))
        return self

    def may_send_to(self, url: str) -> bool:
        return self.token is None or not in_the_clear(url)

    def headers_for(self, url: str) -> Mapping[str, str]:
        """Return the headers of ``current`` credentials. Raises AttemptFailure if the URL would expose the token."""
        if not self.may_send_to(url):
            raise AttemptFailure(Unavailable(f"the access token would be sent unencrypted to {url}"), NOT_SENT)
        return self._headers

    @cached_property
    def _headers(self) -> Mapping[str, str]:
        token = "" if self.token is None else read_token(self.token)
        headers = {}
        if self.s3_key_digest is not None:
            headers["Authorization"] = f"{S3_KEY_SCHEME} {self.s3_key_digest}"
        elif self.anonymous_bucket is not None:
            headers["Authorization"] = Secret(f"{ANONYMOUS_SCHEME} {self.anonymous_bucket} {token}".rstrip())
        elif token:
            headers["Authorization"] = Secret(f"Bearer {token}")
        if self.is_probe:
            headers[PROBE] = "true"
        return headers
