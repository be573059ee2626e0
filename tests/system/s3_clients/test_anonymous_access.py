"""Bucket policies as mc writes them."""

from __future__ import annotations

from raftfs import Client
from tests.system.s3_clients.conftest import Shell
from tests.system.s3_clients.test_matrix import use_mc


def test_mc_anonymous_sets_reads_back_and_removes_policies(run: Shell, fs: Client) -> None:
    def statuses() -> list[str]:
        targets = ("/dir/a", "/dir.txt", "/top", "", "?prefix=dir", "?prefix=dir/")
        return [run(f"curl -so /dev/null -w '%{{http_code}}' $AWS_ENDPOINT_URL/$BUCKET'{one}'") for one in targets]

    use_mc(run)
    for key in ("dir/a", "dir.txt", "top"):
        fs.write(f"/{run.bucket}/{key}", b"x", parents=True)
    run("mc anonymous set download r/$BUCKET/dir")
    assert statuses() == ["200", "200", "403", "403", "200", "403"]
    assert "`download`" in run("mc anonymous get r/$BUCKET/dir")
    assert run("mc anonymous list r/$BUCKET").strip() == f"{run.bucket}/dir* => readonly"
    assert len(run("mc anonymous links --recursive r/$BUCKET/dir").split()) == 2
    run("mc anonymous set none r/$BUCKET/dir && mc anonymous set download r/$BUCKET")
    assert statuses() == ["200"] * 6
    assert "allow_anonymous_writes" in run("mc anonymous set public r/$BUCKET 2>&1 || true")
    run("mc anonymous set none r/$BUCKET")
    assert statuses() == ["403"] * 6
    assert "`private`" in run("mc anonymous get r/$BUCKET")
