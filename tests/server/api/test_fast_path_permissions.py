"""Reads on the fast path are authorized only once, when it takes them."""

from pathlib import Path

from multidict import CIMultiDict

from raftfs.common.http import Request, RequestBody
from raftfs.common.net.tokens import digest_of, make_token
from raftfs.config import AuthConfig
from raftfs.server.api.access.authentication import Authenticator
from raftfs.server.state.commands import Grant, TokenCreate
from tests.support.three_services import fake_cluster

REQUESTS = ("GET f", "GET f?revision=1", "PUT f", "DELETE f")
ALLOWED = {
    "get": ["GET f"],
    "get,get-versions": ["GET f", "GET f?revision=1"],
    "put": ["PUT f"],
    "delete": ["DELETE f"],
}


def is_taken(authenticator: Authenticator, token: str, line: str) -> bool:
    method, name = line.split()
    headers = CIMultiDict(Authorization=f"Bearer {token}")
    request = Request(method, f"/v1/files/{name}", headers, RequestBody(0, data=b""), timeout_s=30)
    request.path = "/f"
    return authenticator.authorize_from_local_state(request) is not None


async def test_each_request_needs_its_own_action(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as cluster:
        authenticator = Authenticator(AuthConfig(root_tokens=[digest_of(make_token()).hex()]), cluster.leader.access)
        for number, (actions, allowed) in enumerate(ALLOWED.items()):
            token = make_token()
            await cluster.leader.proposer.propose(TokenCreate(f"t{number}", [Grant(actions, "/")], digest_of(token)))
            assert [line for line in REQUESTS if is_taken(authenticator, token, line)] == allowed
