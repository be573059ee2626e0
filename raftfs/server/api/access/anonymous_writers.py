"""The requests that an S3 gateway makes for a client without credentials, under a bucket policy that allows writes.

Their Authorization header is ``Raftfs-Anonymous BUCKET``, followed by the gateway's token if it has one. Only a gateway
may send it, because the HTTP API offers more than the S3 operations that the policy names. The token is not sent as a
bearer token, so that a server which does not know this scheme cannot act with the gateway's permissions.
"""

from typing import Final, NamedTuple

from raftfs.common import paths
from raftfs.common.http import Request
from raftfs.common.http.error_disclosure import Disclosure
from raftfs.common.protocol.headers import ANONYMOUS_SCHEME
from raftfs.common.redaction import Secret
from raftfs.server.service.authorization import AccessControl
from raftfs.server.service.caller import Caller

_PREFIX: Final = f"{ANONYMOUS_SCHEME} "


class AnonymousWrite(NamedTuple):
    """``gateway_authorization`` is the Authorization header with which the gateway would identify itself."""

    bucket: str
    gateway_authorization: str | None


def parse_anonymous_write(request: Request) -> AnonymousWrite | None:
    if not request.headers.get("Authorization", "").startswith(_PREFIX):
        return None
    bucket, _, token = request.headers["Authorization"].removeprefix(_PREFIX).partition(" ")
    token = Secret(token)
    return AnonymousWrite(bucket, Secret(f"Bearer {token}") if token else None)


async def identify_anonymous_writer(access: AccessControl, request: Request, bucket: str) -> Caller:
    """Raises Forbidden unless the bucket has a policy in effect that allows anonymous writes."""
    request.disclosure = Disclosure.REQUEST_ERRORS
    return await access.anonymous_writer(paths.normalize(f"/{bucket}"), request.remaining_s())
