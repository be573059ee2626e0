"""A path or pattern built from an empty shell variable must not match more than it says."""

from pathlib import Path

from raftfs.testing import LocalCluster
from tests.cli.conftest import Raftfs


def test_empty_path_components_are_rejected_instead_of_dropped(
    raftfs: Raftfs, cluster: LocalCluster, home: Path
) -> None:
    (home / "empty").mkdir()
    with cluster.client() as fs:
        for path in ("/users/1/photo", "/users/list"):
            fs.write(path, b"kept", parents=True)
        for word in ("/users//", "/users//*", "//*", "/users/*//", "raftfs:/users//*", "/users//1", "/users/./*"):
            for command in (["rm", "-rf", word], ["mv", word, "/moved"]):
                assert raftfs(*command).code != 0, command
        assert raftfs("sync", "--delete", "empty", "raftfs:/users//").code != 0
        assert [entry.path for entry in fs.glob("/*/*")] == ["/users/1", "/users/list"]
        assert raftfs("rm", "-r", "/users/*/").code == 0
        assert [entry.path for entry in fs.glob("/*/*")] == ["/users/list"]
