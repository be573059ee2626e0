import logging

import pytest

from raftfs.server.service.chunk_replication.peers import PeerTable


@pytest.fixture(autouse=True)
def _capture_peer_verdicts(caplog):
    """A test that counts the bytes on a link fails after a bypass or a suspended hop. Its report should say which."""
    caplog.set_level(logging.DEBUG, PeerTable.__module__)
