"""Runs before the code of a frozen application, and instead of it if ``raftfs.common.interpreter`` started it."""


def _run_raftfs_child_process() -> None:
    import sys

    vars(sys)["_raftfs_runtime_hook"] = True
    if sys.argv[1:] == ["--raftfs-node"]:
        from raftfs.embedded import child

        child.main()
    if sys.argv[1:2] == ["--raftfs-thumbnail"]:
        from raftfs.server.service.files import thumbnail_worker

        thumbnail_worker.main(*map(int, sys.argv[2:]))
        sys.exit()


_run_raftfs_child_process()
del _run_raftfs_child_process  # the application shares this namespace
