"""MinIO's extensions with mc."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from raftfs import Client
from tests.support.polling import wait_for
from tests.system.s3_clients.client_setup import use_mc
from tests.system.s3_clients.conftest import Shell


@contextmanager
def in_background(run: Shell, command: str) -> Iterator[None]:
    arguments = ["bash", "-c", f"exec {command}"]
    with subprocess.Popen(arguments, cwd=run.directory, env=run.environment, stdin=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def test_mc_watches_and_mirrors_changes(run: Shell, fs: Client) -> None:
    use_mc(run)
    fs.buckets.create(run.bucket)
    log, mirror = run.directory / "log", run.directory / "mirror"
    log.touch()
    mirror.mkdir()
    with (
        in_background(run, "mc watch --json r/$BUCKET > log"),
        in_background(run, "mc mirror --watch --remove --overwrite --quiet r/$BUCKET mirror"),
    ):

        def are_both_listening() -> bool:
            """The first pass of mc mirror can also copy the file, but only once."""
            copied.add((mirror / "probe").read_bytes() if (mirror / "probe").exists() else b"")
            fs.write(f"/{run.bucket}/probe", b"%d" % fs.revision())
            return len(copied) > 2 and "probe" in log.read_text()

        copied = {b""}
        wait_for(are_both_listening)
        name = "odd näme/b c+d%20.txt"
        fs.write(f"/{run.bucket}/{name}", b"data", parents=True)
        wait_for(lambda: (mirror / name).exists() and name in log.read_text(encoding="utf-8"))
        assert (mirror / name).read_bytes() == b"data"
        fs.remove(f"/{run.bucket}/{name}")
        wait_for(lambda: not (mirror / name).exists() and "s3:ObjectRemoved:Delete" in log.read_text(encoding="utf-8"))


def test_mc_purges_a_prefix(run: Shell, fs: Client) -> None:
    use_mc(run)
    fs.buckets.create(run.bucket, versioning="Enabled")
    for key in ("d/a", "d/a", "kept"):
        fs.write(f"/{run.bucket}/{key}", b"", parents=True)
    run("mc rm --force --purge r/$BUCKET/d")
    assert [line.split()[-1] for line in run("mc ls --recursive --versions r/$BUCKET").splitlines()] == ["kept"]
