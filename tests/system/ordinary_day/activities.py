"""What applications and operators do during the day. Each activity has its own thread, and raises if anything fails."""

import itertools
import os
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from urllib.parse import urlsplit

from raftfs import limits
from raftfs.testing.ports import HOST
from tests.support.clusters import run_raftfs, wait_until
from tests.support.host_resources import MIB
from tests.system.ordinary_day.installation import BUCKET, Site

LEASE = "scheduler"
REPORT = f"/{BUCKET}/report"
_CHUNKED_BYTES = limits.INLINE_FILE_BYTES_MAX + 20_000
_VIDEO_BYTES = 32 * MIB  # more than the buffers on the way hold


class Schedule:
    def __init__(self, duration_s: float) -> None:
        self.duration_s = duration_s
        self._started_s = time.monotonic()
        self.is_over = threading.Event()

    @property
    def progress(self) -> float:
        return min(1.0, (time.monotonic() - self._started_s) / self.duration_s)

    def every(self, pause_s: float) -> Iterator[int]:
        """Count until the day is over."""
        for number in itertools.count():
            yield number
            if self.is_over.wait(pause_s):
                return

    def wait_for(self, progress: float) -> None:
        self.is_over.wait((progress - self.progress) * self.duration_s)


def use_s3(site: Site, schedule: Schedule) -> None:
    """Upload steadily. Every object is overwritten once, and some are deleted."""
    for number in schedule.every(0.5):
        target = {"Bucket": BUCKET, "Key": f"photos/{number // 2}"}
        data = os.urandom(_CHUNKED_BYTES)
        site.s3.put_object(**target, Body=data)
        if number % 10 == 9:
            assert site.s3.get_object(**target)["Body"].read() == data
            assert site.s3.list_objects_v2(Bucket=BUCKET, Prefix=target["Key"])["KeyCount"] == 1
            site.s3.delete_object(**target)


def use_mount(site: Site, schedule: Schedule) -> None:
    """Save documents as an editor does, and append to a log that stays open."""
    home = site.mount / "home"
    home.mkdir()
    with (home / "log").open("ab", buffering=0) as log:
        for number in schedule.every(3):
            data = os.urandom(_CHUNKED_BYTES if number % 4 == 0 else 3000)
            (home / "draft").write_bytes(data)
            document = (home / "draft").replace(home / f"document-{number % 7}")
            assert site.fs.read(f"/home/{document.name}") == data
            log.write(b"saved\n")
            os.fsync(log.fileno())
    assert site.fs.read("/home/log") == b"saved\n" * (number + 1)


def use_library(site: Site, schedule: Schedule) -> None:
    site.fs.mkdir("/jobs")
    with site.fs.watch("/jobs", since=site.fs.revision()) as events:
        for number in schedule.every(2):
            site.fs.update("/jobs/counter", lambda old: b"%d" % (int(old) + 1), default=b"0")
            assert site.fs.read("/jobs/counter") == b"%d" % (number + 1)
            assert next(events).revision == site.fs.stat("/jobs/counter").revision


def hold_leases(site: Site, schedule: Schedule) -> None:
    with site.fs.lease(LEASE) as all_day:
        for number in schedule.every(3):
            all_day.check()
            with site.fs.lease("job", timeout=30) as brief:
                site.fs.write("/job", b"%d" % number, lease=brief)
            site.fs.write("/schedule", b"%d" % number, lease=all_day)


def read_slowly(site: Site, schedule: Schedule) -> None:
    """Take all day to read a file that is replaced in the morning, through each interface."""
    path = f"/{BUCKET}/video"
    data = os.urandom(_VIDEO_BYTES)
    site.fs.write(path, data)
    site.fs.copy(path, "/video")  # like NFS, a mount follows changes to an open file
    with (
        site.fs.open(path, "rb") as library,
        (site.mount / "video").open("rb") as mounted,
        closing(site.s3.get_object(Bucket=BUCKET, Key="video")["Body"]) as download,
    ):
        site.fs.write(path, b"replaced")
        readers = {"the library": library, "the mount": mounted, "S3": download}
        start = 0
        for _ in schedule.every(2):
            end = int(schedule.progress * len(data))
            for name, reader in readers.items():
                assert reader.read(end - start) == data[start:end], f"wrong data from {name}"
            start = end
        for name, reader in readers.items():
            assert reader.read() == data[start:], f"wrong data from {name}"


def keep_history(site: Site, schedule: Schedule) -> None:
    """Pruning for space would begin with the oldest expendable versions, such as this one."""
    data = os.urandom(MIB)
    first = site.fs.write(REPORT, data)
    site.fs.write(REPORT, b"replaced")
    schedule.wait_for(1)
    assert first.revision in [version.revision for version in site.fs.history.list(REPORT).versions]
    assert site.fs.read(REPORT, revision=first.revision) == data


def back_up(site: Site, schedule: Schedule) -> None:
    """Run the commands of the playbooks' backup service."""
    schedule.wait_for(0.55)
    for step in (["create", "--quiet"], ["verify"], ["prune", "--keep", "7"]):
        site.run_as_service("backup", "backup", *step, str(site.folder / "backups"))


def renew_certificates(site: Site, schedule: Schedule) -> None:
    schedule.wait_for(0.25)
    tls = site.cluster.ca.parent
    renewed = {}
    for name, url in site.urls().items():
        # As the service user, because the servers could not read a key of root's.
        site.run_as_service("node", "certs", "issue", str(tls), name, f"--host={HOST}", "--host=localhost", "--replace")
        renewed[urlsplit(url).port] = (tls / f"{name}.crt").read_text()

    def are_served() -> bool:
        time.sleep(1)  # handshakes are expensive
        return all(ssl.get_server_certificate((HOST, port), timeout=30) == pem for port, pem in renewed.items())

    wait_until("the renewed certificates", are_served, timeout_s=60)


def run_doctor(site: Site, schedule: Schedule) -> None:
    for progress in (0.1, 0.4, 0.9):
        schedule.wait_for(progress)
        done = run_raftfs(site.cluster, "doctor")
        assert done.returncode == 0, done.stdout + done.stderr
        assert "note:" not in done.stdout, done.stdout
