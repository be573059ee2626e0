"""The data directories and backups that earlier releases wrote (``tests/recorders/release_data.py``) stay usable."""

import asyncio
import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from raftfs.client import Client
from raftfs.common.net.tokens import s3_token
from raftfs.copying import backup
from raftfs.errors import Forbidden, NotFound, ObjectLocked, Unauthorized
from raftfs.server.offline import fsck
from raftfs.testing import LocalCluster
from tests.copying.portable.conftest import ROOT_TOKEN, Clusters, clusters
from tests.recorders import release_data
from tests.support.issuer import Issuer
from tests.support.releases import released_formats
from tests.system.upgrades.recorded_data import (
    ACCOUNT_SECRET,
    CLUSTER_ID,
    CONTENTS,
    DENIED_USER,
    FORMAT_6_CONTENTS,
    FORMAT_8_CONTENTS,
    FORMAT_10_CONTENTS,
    FORMAT_11_CONTENTS,
    USER_SECRET,
    archive_path,
    describe_configuration,
    describe_format_6,
    describe_tree,
    pattern,
)

__all__ = ["clusters"]

VERSIONS = (b"version 3", pattern("version 2", 40_000), b"version 1", b"version 0")
RESTORED_FIELDS = ("path", "size", "content_type", "metadata", "object_lock", "created_ms", "modified_ms")
RECORDED_RELEASES = [release for format, release in released_formats().items() if format >= 5]


@pytest.fixture(scope="module", params=[*RECORDED_RELEASES, pytest.param("unreleased", marks=pytest.mark.deep)])
def archive(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The archive of a release, or a new one, which shows that the recorder works for the next release."""
    if request.param in RECORDED_RELEASES:
        return archive_path(request.param)
    path = tmp_path_factory.mktemp("unreleased") / "release.tar.xz"
    release_data.record(path)
    return path


@pytest.fixture
def recorded(archive: Path, tmp_path: Path) -> Path:
    folder = tmp_path / "recorded"
    folder.mkdir()
    subprocess.run(["tar", "--extract", "--no-same-owner", "--file", archive, "--directory", folder], check=True)
    return folder


@pytest.fixture
def facts(recorded: Path) -> dict[str, Any]:
    return json.loads((recorded / "facts.json").read_text())


def without_new_fields(found: Any, recorded: Any) -> Any:
    """Drop the fields that the API has gained since the recording."""
    if isinstance(found, dict) and isinstance(recorded, dict):
        return {key: without_new_fields(found[key], value) for key, value in recorded.items()}
    if isinstance(found, list) and isinstance(recorded, list) and len(found) == len(recorded):
        return list(map(without_new_fields, found, recorded, strict=True))
    return found


def check_history(fs: Client) -> None:
    (snapshot,) = fs.snapshots.list()
    assert fs.read("/history/draft", at=snapshot.revision) == b"first"
    assert fs.read("/history/file", at=fs.stat("/history/file").revision - 1) == b"second"
    fs.trash.restore("/history/deleted")
    assert fs.read("/history/deleted") == pattern("deleted", 40_000)


def check_locks_apply(fs: Client) -> None:
    for name in ("default", "compliance", "held"):
        path = f"/locked/{name}"
        with pytest.raises(ObjectLocked):
            fs.history.delete(path, fs.stat(path).revision, bypass_governance=name != "default")


def expected_contents(facts: dict[str, Any]) -> dict[str, bytes]:
    contents = dict(CONTENTS)
    if "format_6" in facts:
        contents |= FORMAT_6_CONTENTS
    if "expendable_buckets" in facts:
        contents |= FORMAT_8_CONTENTS
    if "has_ended_public_access" in facts:
        contents |= FORMAT_10_CONTENTS
    if "has_replaced_directory" in facts:
        contents |= FORMAT_11_CONTENTS
    return contents


def check_contents(fs: Client, facts: dict[str, Any]) -> None:
    contents = expected_contents(facts)
    assert {path: fs.read(path) for path in contents} == contents
    for bucket in facts.get("expendable_buckets", ()):
        assert fs.buckets.show(bucket).expendable_history
    if "has_ended_public_access" in facts:
        check_public_access(fs)
    if "has_replaced_directory" in facts:
        check_denied_read(fs)


def check_public_access(fs: Client) -> None:
    """The ended flag and the file's share were stored, and must stay without effect."""
    with Client(fs.options.endpoints[0], direct=False) as visitor:
        assert visitor.read("/public/restored/kept") == b"kept"
        with pytest.raises(Unauthorized):
            visitor.read("/public/moved/ended")
        with pytest.raises(Unauthorized):
            visitor.stat("/public/replaced")


def check_denied_read(fs: Client) -> None:
    with Client(fs.options.endpoints[0], direct=False) as visitor:
        assert visitor.read("/sets/open") == b"open"
        with pytest.raises(Unauthorized):
            visitor.read("/sets/denied")


def check_records_of_the_past(fs: Client, connect: Callable[..., Client]) -> None:
    """Check what format 11 added to the history, which a backup does not contain."""
    removed = {entry.path: entry for entry in fs.trash.list("/sets")}
    assert fs.read("/sets/current/old", at=removed["/sets/current"].at) == b"old"
    (event,) = fs.history.changes("sharer", since=removed["/sets/current"].at)
    assert [(one.change, one.path) for one in event.changes] == [("configured", "/sets/current")]
    assert fs.read("/sets/home/private", at=removed["/sets/home"].at) == b"private"
    with connect(token=fs.admin.tokens.create("owner", ["reader:/sets/home"])) as owner, pytest.raises(NotFound):
        owner.read("/sets/home/private", at=removed["/sets/home"].at)


def check_versions_and_users(fs: Client, recorded: dict[str, Any], connect: Callable[..., Client]) -> None:
    """Check what format 6 added, in ways that also hold after a restore, which changes revisions."""
    found = describe_format_6(fs)
    assert len(recorded["versions"]) == 4
    for old, data in zip(recorded["versions"], VERSIONS, strict=True):
        version = fs.history.show("/versioned/file", old["version_id"])
        assert version.metadata.items() >= old["metadata"].items()  # a restore adds the former ETag
        assert fs.read("/versioned/file", at=version.at) == data
    assert [one["version_id"] for one in found["markers"]] == [one["version_id"] for one in recorded["markers"]]
    assert fs.stat("/versioned/public").public
    assert fs.buckets.show("versioned").tags == {"team": "a"}
    expected = {name: recorded[name] for name in ("policies", "users", "service_accounts", "bucket_policy")}
    assert without_new_fields(found, expected) == expected
    for name, secret in (("user", USER_SECRET), ("account", ACCOUNT_SECRET)):
        with connect(token=s3_token(secret, name)) as user:
            assert user.read("/versioned/file") == VERSIONS[0]
            with pytest.raises(Forbidden):
                user.read("/history/file")
    if any(one["name"] == DENIED_USER for one in recorded["users"]):
        check_denial(fs, connect)


def check_denial(fs: Client, connect: Callable[..., Client]) -> None:
    own_file = f"/files/{DENIED_USER}/own"
    with connect(token=s3_token(USER_SECRET, DENIED_USER)) as user:
        assert user.read("/files/inline") == b"inline"
        with pytest.raises(Forbidden):
            user.write(own_file, b"denied", parents=True)
        fs.admin.users.set(DENIED_USER, policies=["own-directory"])
        user.write(own_file, b"allowed", parents=True)


@contextmanager
def run_moved_node(cluster: LocalCluster) -> Iterator[Callable[..., Client]]:
    """Yield a function that connects to the node. No frontend runs, which would use the node's recorded address."""
    url = cluster.node_urls["n1"]
    connect = partial(cluster.client, url, direct=False)
    try:
        cluster.start("n1")
        with connect() as fs:
            fs.admin.cluster.move("n1", cluster.peer("n1"), url)
        yield connect
    finally:
        cluster.down()


@pytest.mark.parametrize("directory", ["killed", pytest.param("stopped", marks=pytest.mark.deep)])
def test_data_directory_opens_with_everything_in_it(directory: str, recorded: Path, facts: dict[str, Any]) -> None:
    with Issuer() as issuer:
        cluster = LocalCluster(1, recorded / "cluster", providers=[issuer.provider()], cluster_id=CLUSTER_ID)
        cluster.data_dir("n1").parent.mkdir(parents=True)
        (recorded / directory).rename(cluster.data_dir("n1"))
        assert fsck.examine(cluster.data_dir("n1"), chunks=True).findings == []
        with run_moved_node(cluster) as connect, connect() as fs:
            check_contents(fs, facts)
            assert without_new_fields(describe_tree(fs), facts["tree"]) == facts["tree"]
            # The switch to format 11 deletes the share of the file that a directory has replaced.
            shares = [one for one in facts["configuration"]["shares"] if one["path"] != "/public/replaced"]
            configuration = facts["configuration"] | {"shares": shares}
            assert without_new_fields(describe_configuration(fs), configuration) == configuration
            if "format_6" in facts:
                assert without_new_fields(describe_format_6(fs), facts["format_6"]) == facts["format_6"]
                check_versions_and_users(fs, facts["format_6"], connect)
            check_history(fs)
            if "has_replaced_directory" in facts:
                check_records_of_the_past(fs, connect)
            check_locks_apply(fs)
            assert fs.admin.tokens.s3_secret("reader") == facts["token"]
            with connect(token=s3_token(facts["token"])) as reader:
                assert reader.read("/files/inline") == b"inline"
                with pytest.raises(Forbidden):
                    reader.read("/history/file")
            with connect(token=fs.auth.login_with_jwt(issuer.jwt()).secret) as person:
                person.write("/history/signed", b"the binding still grants this")
        assert fsck.examine(cluster.data_dir("n1"), chunks=True).findings == []


def check_restored(url: str, facts: dict[str, Any]) -> None:
    configuration = facts["configuration"]
    with Client(url, token=ROOT_TOKEN) as fs:
        check_contents(fs, facts)
        for found, entry in zip(describe_tree(fs), facts["tree"], strict=True):
            expected = {field: entry[field] for field in RESTORED_FIELDS if field in entry}
            if entry["path"] in (
                "/locked",
                "/versioned",
            ):  # their metadata has the revision of a toggle
                del expected["metadata"], expected["modified_ms"]
            assert without_new_fields(found, expected) == expected
        assert [one.paused for one in fs.admin.lifecycle.list()] == [True]
        expected = {
            "rules": configuration["rules"],
            "lock_configs": configuration["lock_configs"],
        }
        assert without_new_fields(describe_configuration(fs), expected) == expected
        if "format_6" in facts:
            check_versions_and_users(fs, facts["format_6"], partial(Client, url))


@pytest.mark.parametrize("name", ["backup", pytest.param("backup.tar", marks=pytest.mark.deep)])
async def test_backup_verifies_and_restores(
    name: str, recorded: Path, facts: dict[str, Any], clusters: Clusters
) -> None:
    client = await clusters.start("restored")
    identity = recorded / "identity" if "format_6" in facts else None
    with closing(backup.open_source(recorded / name)) as source:
        report = backup.verify(source)
        assert report.findings == []
        assert [one.files for one in report.backups] == [len(expected_contents(facts))]
        await backup.restore(client, source, identity=identity)
    await asyncio.to_thread(check_restored, client.options.endpoints[0], facts)
