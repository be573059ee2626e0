"""Real programs set, read and remove lifecycle rules."""

from raftfs import Client
from raftfs.models.lifecycle import LifecycleRule
from tests.system.s3_clients.client_setup import run_python, use_mc, use_s3cmd
from tests.system.s3_clients.conftest import Shell

DAY_S = 86_400


def stored_rules(run: Shell, fs: Client) -> list[dict[str, object]]:
    rules = fs.admin.lifecycle.show(f"/{run.bucket}").rules
    return [rule.model_dump(exclude_defaults=True, exclude={"id", "s3_form"}) for rule in rules]


def test_mc_ilm(run: Shell, fs: Client) -> None:
    use_mc(run)
    run("mc mb r/$BUCKET")
    exact = LifecycleRule(id="tmp", prefix="tmp/", expire_s=5400)
    fs.admin.lifecycle.set(
        f"/{run.bucket}", [exact, LifecycleRule(id="old", prefix="a", expire_s=DAY_S, s3_form="Prefix")]
    )
    run("mc ilm rule add r/$BUCKET --prefix logs/ --tags 'a=b&c=d' --size-gt 1KiB --expire-days 7")
    run("mc ilm rule add r/$BUCKET --noncurrent-expire-days 30 --noncurrent-expire-newer 3 --expire-delete-marker")
    run("mc ilm rule edit r/$BUCKET --id old --expire-days 2")
    expected = [
        {"prefix": "tmp/", "expire_s": 5400},
        {"prefix": "a", "expire_s": 2 * DAY_S},
        {"prefix": "logs/", "tags": {"a": "b", "c": "d"}, "larger_than": 1024, "expire_s": 7 * DAY_S},
        {"noncurrent_s": 30 * DAY_S, "noncurrent_keep": 3, "expire_delete_markers": True},
    ]
    assert stored_rules(run, fs) == expected
    assert "tmp (exactly: expire 90m)" in run("mc ilm rule ls r/$BUCKET")
    assert "(lifecycle-rule-id: old)" in run("mc cp --quiet source/a r/$BUCKET/a && mc stat r/$BUCKET/a")
    for option, named in (
        ("--noncurrent-expire-days 90", "history_age_s"),
        ("--transition-days 1 --transition-tier COLD", "Transition"),
        ("--expire-days 1 --expire-all-object-versions", "ExpiredObjectAllVersions"),
    ):
        assert named in run(f"mc ilm rule add r/$BUCKET {option} 2>&1 || true")
    run("mc ilm rule export r/$BUCKET > rules.json && mc ilm rule rm r/$BUCKET --id old")
    assert len(stored_rules(run, fs)) == 3
    run("mc ilm rule import r/$BUCKET < rules.json")
    assert (stored_rules(run, fs), fs.admin.lifecycle.show(f"/{run.bucket}").rules[0]) == (expected, exact)
    run("mc ilm rule rm r/$BUCKET --all --force")
    assert stored_rules(run, fs) == []


def test_s3cmd_lifecycle(run: Shell, fs: Client) -> None:
    use_s3cmd(run)
    run("s3cmd mb s3://$BUCKET && s3cmd expire s3://$BUCKET --expiry-days 7 --expiry-prefix logs/")
    expected = [{"prefix": "logs/", "expire_s": 7 * DAY_S}]
    assert stored_rules(run, fs) == expected
    run("s3cmd getlifecycle s3://$BUCKET > rules.xml && s3cmd dellifecycle s3://$BUCKET")
    assert stored_rules(run, fs) == []
    run("s3cmd setlifecycle rules.xml s3://$BUCKET")
    assert stored_rules(run, fs) == expected


def test_minio_lifecycle(run: Shell, fs: Client) -> None:
    run_python(run, "minio", "minio_lifecycle")
    assert stored_rules(run, fs) == [{"prefix": "logs/", "expire_s": 7 * DAY_S}]
