"""A ``str`` works as a local path, and the error for a wrong type names the argument."""

from contextlib import closing
from pathlib import Path

import pytest

import raftfs
from raftfs.common.encryption import create_identity_file
from raftfs.copying import backup, migration


@pytest.mark.parametrize(
    ("name", "mistake"),
    [
        ("directory", lambda: backup.list_backups(None)),
        ("policy", lambda: backup.prune("backups", 5)),
        ("source", lambda: backup.verify("backups")),
    ],
)
def test_error_names_the_argument(name: str, mistake) -> None:
    with pytest.raises(TypeError, match=f"^{name} must be "):
        mistake()


@pytest.mark.parametrize("call", [backup.create, backup.create_tar_file, backup.restore, migration.import_buckets])
async def test_coroutines_reject_the_blocking_client(client: raftfs.AsyncClient, call, tmp_path: Path) -> None:
    message = r"client must be a raftfs\.AsyncClient, not Client"
    with raftfs.Client(client.options.endpoints) as blocking, pytest.raises(TypeError, match=message):
        await call(blocking, tmp_path / "backups")


@pytest.mark.cluster
async def test_backups_accept_strings_as_paths(tmp_path: Path) -> None:
    recipient = create_identity_file(tmp_path / "key")
    with raftfs.LocalCluster(1, auth=True) as cluster, cluster.client() as fs:
        fs.write("/a", b"a")
        async with raftfs.AsyncClient._from_options(fs.options) as client:
            report = f"{tmp_path}/report"
            await backup.create(client, f"{tmp_path}/backups", recipients=[recipient], defer_report=report)
            await backup.send_report(client, report)
            with closing(backup.open_source(f"{tmp_path}/backups")) as source:
                await backup.restore_secrets(client, source, f"{tmp_path}/key")
    assert len(backup.list_backups(f"{tmp_path}/backups")) == 1
