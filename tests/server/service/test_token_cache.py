"""The cache of tokens must not outlast a change of a token."""

from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Grant, TokenCreate, TokenRevoke
from tests.support.three_services import FakeCluster

DIGEST = b"a".ljust(32)


async def test_token_found_in_a_transaction_older_than_its_revocation_is_not_cached(three: FakeCluster) -> None:
    await three.leader.proposer.propose(TokenCreate("a", [Grant("reader", "/")], DIGEST))
    follower = three.services["n2"]
    with follower.reader.transaction():
        assert follower.reader.run_query(find_token, digest=DIGEST) is not None
        await three.leader.proposer.propose(TokenRevoke("a"))
        assert follower.access.find_caller(DIGEST) is not None
    assert follower.access.find_caller(DIGEST) is None
