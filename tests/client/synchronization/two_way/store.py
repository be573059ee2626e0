"""A single-node store in this process, whose data directory can be copied and restored."""

import shutil
from pathlib import Path
from typing import Any, Self

from raftfs import Client, Node, NodeConfig
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.config import MemberConfig, RaftTimes
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES


class RestorableStore:
    """A node that can be rolled back. ``options`` are NodeConfig keys. ``client`` stays usable across restarts."""

    def __init__(self, directory: Path, **options: Any) -> None:
        http, peer = free_ports(2)
        self.url, self._directory = f"http://127.0.0.1:{http}", directory
        self._config = NodeConfig(
            id="n1",
            cluster_id="sync-tests",
            data_dir=directory / "data",
            members=[MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=self.url)],
            times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
            **options,
            reserve_bytes=SMALL_RESERVE_BYTES,
        )

    def __enter__(self) -> Self:
        self._thread = EventLoopThread()
        self._start()
        self.client = Client(self.url, deadline_s=120)
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        self._stop()
        self._thread.stop()

    def _start(self) -> None:
        self._node = Node(self._config)
        self._thread.run(self._node.__aenter__())

    def _stop(self) -> None:
        self._thread.run(self._node.__aexit__(None, None, None))

    def back_up(self) -> None:
        """Copy the data directory while the node is stopped. The restart causes an election."""
        self._stop()
        shutil.rmtree(self._directory / "backup", ignore_errors=True)
        shutil.copytree(self._config.data_dir, self._directory / "backup")
        self._start()

    def roll_back(self) -> None:
        """Restore the last backup: all later changes are lost."""
        self._stop()
        shutil.rmtree(self._config.data_dir)
        shutil.copytree(self._directory / "backup", self._config.data_dir)
        self._start()

    def prune(self) -> None:
        """Delete all history up to now."""
        self.client.admin.cluster.set_settings({"history_age_s": 0})
        self._thread.run(self._node.service.retention.prune_history())
        self.client.admin.cluster.set_settings({"history_age_s": None})

    def advance_to_revision(self, revision: int) -> None:
        """Write unrelated files until the store has reached a revision."""
        while self.client.revision() < revision:
            self.client.write("/unrelated", b"")
