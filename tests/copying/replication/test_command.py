"""``raftfs replicate`` rejects conflicting options before it contacts a server. The docs tests run valid ones."""

import subprocess

import pytest

from raftfs.testing.processes import raftfs_command, raftfs_environment

UNREACHABLE_URL = "http://127.0.0.1:1"


@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("words", "reason"),
    [
        (["run"], "specify the clusters as SOURCE TARGET, or with --from and --to"),
        (
            ["run", "--to", UNREACHABLE_URL, "--with", "tokens", "--without", "quotas"],
            "cannot be combined with --without",
        ),
        (["run", "--to", "s3://copy", "--with", "tokens"], "a bucket target does not support --with"),
    ],
)
def test_invalid_option_combinations_are_rejected(words, reason):
    command = [*raftfs_command(), "replicate", *words, "--from", UNREACHABLE_URL]
    done = subprocess.run(command, env=raftfs_environment(), capture_output=True, text=True, check=False)
    assert (done.returncode, reason in done.stderr) == (2, True), done.stderr
