"""Each way to copy a cluster preserves all that a client can observe, except what one table of the manual says."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from raftfs import LocalCluster
from tests.support.issuer import Issuer
from tests.support.repository import ROOT
from tests.system.recovery.exclusions import AFTER_RECOVERY, FIELDS_BY_TABLE_ROW
from tests.system.recovery.procedures import Operator
from tests.system.recovery.responses import Exclusion, Responses
from tests.system.recovery.s3_recording import record_current_objects
from tests.system.recovery.sites import MINIO_KEY, RaftfsSite, empty_cluster, raftfs_site
from tests.system.s3_clients import servers

ROWS = {name: [Exclusion(*one, name) for one in fields] for name, fields in FIELDS_BY_TABLE_ROW.items()}
ROWS["Revisions"] += AFTER_RECOVERY


def restore_backup(site: RaftfsSite, target: LocalCluster, operator: Operator, scratch: Path) -> None:
    operator.create_backup(site.cluster).run()
    operator.restore_backup(target).run()
    operator.resume_rules(target).run()


def fail_over(site: RaftfsSite, target: LocalCluster, operator: Operator, scratch: Path) -> None:
    operator.catch_up(site.cluster, target).run()
    operator.promote(target).run()
    operator.detach(target).run()


def import_from_gateway(site: RaftfsSite, target: LocalCluster, operator: Operator, scratch: Path) -> None:
    operator.import_buckets(site.cluster.url_of("s3"), target, key=site.owner).run()
    operator.resume_rules(target).run()
    operator.create_key(target, site.owner).run()


def import_bucket_copy(site: RaftfsSite, target: LocalCluster, operator: Operator, scratch: Path) -> None:
    with servers.running(servers.minio, scratch) as options:
        url = options["endpoint_url"]
        s3 = MINIO_KEY.client(url)
        s3.create_bucket(Bucket="copy")
        s3.put_bucket_versioning(Bucket="copy", VersioningConfiguration={"Status": "Enabled"})
        operator.copy_to_bucket(site.cluster, url, "copy").run()
        operator.import_buckets(url, target).run()
    with target.client() as root:
        for entry in list(root.list("/copy")):
            if entry.type == "directory":
                root.rename(entry.path, f"/{entry.name}")
        root.remove("/copy", recursive=True)
    operator.create_key(target, site.owner).run()


WAYS: dict[str, Callable[[RaftfsSite, LocalCluster, Operator, Path], None]] = {
    "Backup": restore_backup,
    "Standby": fail_over,
    "Import from raftfs": import_from_gateway,
    "Bucket copy": import_bucket_copy,
}
"""By their columns in the table."""


def read_table() -> dict[str, dict[str, bool]]:
    """Return whether each way preserves each of ``ROWS``."""
    lines = (ROOT / "docs/reference/copies.md").read_text().splitlines()
    header, _, *rows = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines if line[:1] == "|"]
    table = {way: dict[str, bool]() for way in header[1:]}
    for subject, *cells in rows:
        (name,) = filter(subject.startswith, ROWS)
        for way, cell in zip(header[1:], cells, strict=True):
            table[way][name] = {"Yes": True, "No": False}[cell]
    return table


def record(site: RaftfsSite, cluster: LocalCluster, *, as_root: bool) -> Responses:
    responses = site.record(cluster, as_root=as_root)
    record_current_objects(responses, cluster.url_of("s3"), site.owner)
    return responses


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory, issuer: Issuer) -> Iterator[RaftfsSite]:
    with raftfs_site(tmp_path_factory.mktemp("source"), issuer) as site:
        site.first_round()
        site.second_round()
        yield site


def test_table_has_every_way_and_row() -> None:
    assert {way: set(rows) for way, rows in read_table().items()} == {way: set(ROWS) for way in WAYS}


@pytest.mark.deep
@pytest.mark.parametrize("way", WAYS)
def test_copy_differs_only_as_the_manual_says(
    way: str, site: RaftfsSite, issuer: Issuer, operator: Operator, tmp_path: Path
) -> None:
    """Every command must exit with 0, so none of these differences is reported."""
    preserved = read_table()[way]
    as_root = not preserved["Credentials"]
    with empty_cluster(tmp_path / "target", issuer) as target:
        WAYS[way](site, target, operator, tmp_path)
        copy = record(site, target, as_root=as_root)
    original = record(site, site.cluster, as_root=as_root)

    lost = [name for name, is_preserved in preserved.items() if not is_preserved]
    original.assert_same(copy, [exclusion for name in lost for exclusion in ROWS[name]])
    for name in filter(ROWS.get, lost):
        others = [exclusion for other in lost if other != name for exclusion in ROWS[other]]
        assert original.differences(copy, others), f"the manual says that the row {name} is not preserved, but it is"
