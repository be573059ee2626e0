"""A deliberately broken replicator that lets readers see the intermediate states of a multi-transaction step."""

from __future__ import annotations

from raftfs.follow.target import Target
from raftfs_cli.main import main

_commit = Target.commit


async def _commit_openly(self, marker, asked=None, **options):
    await _commit(self, marker, asked, **options | {"is_hidden": False})


Target.commit = _commit_openly
main()
