"""After a restore, a failover or an import, applications get the same responses with the same credentials."""

from pathlib import Path

import pytest

from raftfs import LocalCluster
from tests.support.issuer import Issuer
from tests.system.recovery.exclusions import AFTER_IMPORT, AFTER_RECOVERY
from tests.system.recovery.procedures import Operator
from tests.system.recovery.responses import Responses
from tests.system.recovery.sites import MINIO_KEY, RaftfsSite, empty_cluster, minio_site, raftfs_site


def test_applications_continue_after_a_restore_and_after_a_failover(
    tmp_path: Path, issuer: Issuer, operator: Operator, subtests: pytest.Subtests
) -> None:
    with empty_cluster(tmp_path / "standby", issuer) as standby:
        with raftfs_site(tmp_path / "source", issuer) as site:
            for work in (site.first_round, site.second_round):
                work()
                operator.create_backup(site.cluster).run()
                operator.catch_up(site.cluster, standby).run()
            recorded = site.record(site.cluster)
            site.lease_holder.work(site.cluster.url)  # these writes are lost, but their numbers must not be reused
            site.destroy()

        with subtests.test("failover"):
            assert "not replicated" not in operator.promote(standby).run()
            operator.detach(standby).run()
            recorded.assert_same(site.record(standby), AFTER_RECOVERY)
            site.check_continues(standby)

    with empty_cluster(tmp_path / "restored", issuer) as restored:
        operator.restore_backup(restored).run()
        assert paused_rules(restored) == ["/documents", "/team/wiki"]
        operator.resume_rules(restored).run()
        recorded.assert_same(site.record(restored), AFTER_RECOVERY)
        site.check_continues(restored)
        check_comparison_finds_planted_changes(site, restored, recorded)


def paused_rules(cluster: LocalCluster) -> list[str]:
    with cluster.client() as root:
        return [rules.path for rules in root.admin.lifecycle.list() if rules.paused]


def check_comparison_finds_planted_changes(site: RaftfsSite, cluster: LocalCluster, recorded: Responses) -> None:
    draft = site.application.stored["draft 1"]
    held = site.application.stored["hold 2"]
    s3 = site.owner.client(cluster.url_of("s3"))
    s3.put_object_tagging(**draft.address, Tagging={"TagSet": [{"Key": "scan", "Value": "due"}]})
    s3.put_object_legal_hold(**held.address, LegalHold={"Status": "OFF"})
    s3.delete_bucket_policy(Bucket="assets")
    with cluster.client() as root:
        root.snapshots.delete("quarter-2")
        root.admin.tokens.revoke_person("company:u1")
        root.admin.quotas.set("/team", bytes_max=100_001)

    found = {(one.request, one.field) for one in recorded.differences(site.record(cluster), AFTER_RECOVERY)}
    assert found >= {
        (f"S3 get_object_tagging documents contract-1 {draft.version_id}", "TagSet.0.Value"),
        (f"S3 get_object records ledger-2 {held.version_id}", "ObjectLockLegalHoldStatus"),
        ("S3 anonymous assets/public/style.css", "status"),
        ("API snapshot quarter-2", "whether it is listed"),
        ("API whoami as personal key", "status"),
        ("API quotas", "body.quotas.0.bytes_max"),
        ("mount log", "content"),
    }


def test_applications_continue_after_an_import_from_minio(tmp_path: Path, operator: Operator) -> None:
    with empty_cluster(tmp_path / "cluster") as cluster:
        with minio_site(tmp_path / "minio") as site:
            for work in (site.first_round, site.second_round):
                work()
                operator.import_buckets(site.url, cluster, "--delete").run()
            operator.import_buckets(site.url, cluster, "--verify").run()
            recorded = site.record(site.url)

        operator.create_key(cluster).run()
        operator.resume_rules(cluster).run()
        url = cluster.url_of("s3")
        recorded.assert_same(site.record(url), AFTER_IMPORT)
        site.check_continues(url)

        MINIO_KEY.client(url).put_object(Bucket="assets", Key="avatar-1", Body=b"another face", ACL="public-read")
        changed = {one.request for one in recorded.differences(site.record(url), AFTER_IMPORT)}
        assert "S3 head_object assets avatar-1" in changed
        assert "S3 anonymous assets/avatar-1" not in changed, "an upload that MinIO kept private is public"
