"""What applications do on one day. Names and bytes are new every day, but the amount of live data is constant."""

import fcntl
import itertools
import os
import random
import time
from collections.abc import Callable
from contextlib import ExitStack

from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from raftfs import HistoryPolicy, LifecycleRule, ObjectLockRequest
from raftfs.server.state.rules import EVENTS_MIN
from tests.system.aging.clock import DAY_S, HOUR_S
from tests.system.aging.installation import Installation
from tests.system.interfaces.adapters.http import expect_status
from tests.system.interfaces.episode import Episode
from tests.system.interfaces.generation import SMALL_SIZES, TINY_SIZES, Generator, Mix
from tests.system.interfaces.outcomes import expect_content
from tests.system.interfaces.search import Failure

RETENTION_DAYS = 3
RETENTION_S = RETENTION_DAYS * DAY_S
_RULE_AGE_S = 5 * HOUR_S  # also three days, because only two hours of a day count for rules and locks; see ``run``
WARM_UP_DAYS = 15
"""Retention periods add up: a standby withholds for 7 days what a snapshot and the history have kept before."""

_CHECKER_STEPS = 6
_SLOW_OPERATIONS = ("WriteSteadily", "PruneHistory", "RestoreAfterPruning")  # they wait for seconds of real time
_FILE_SIZES = (100, 3000, 30_000, 30_000, 100_000)
_OPEN_FILE_BYTES = 1024**2
_PAGE_BYTES = 4096


class Workload:
    def __init__(self, installation: Installation, seed: int, stack: ExitStack) -> None:
        self._deployment = installation.deployment
        self._cluster = installation.cluster
        self._fs = installation.fs
        self._s3 = installation.deployment.patient.s3
        self._random = random.Random(seed)
        operations = {name for name, _ in Mix().variants()}.difference(_SLOW_OPERATIONS)
        mix = Mix(only=sorted(operations), sizes=(*TINY_SIZES, *SMALL_SIZES), faults=())
        self._generator = Generator(seed, mix)
        self._tokens: dict[int, str] = {}
        self.checker_steps = 0
        self._configure()

        self._mounted = installation.deployment.mounts[0] / "open"
        self._database_content = bytearray(self._random.randbytes(_OPEN_FILE_BYTES))
        self._log_content = b""
        self._fs.write("/open/database", bytes(self._database_content), parents=True)
        self._database = stack.enter_context((self._mounted / "database").open("r+b", buffering=0))
        self._log = stack.enter_context((self._mounted / "log").open("ab", buffering=0))
        self._reader = stack.enter_context((installation.deployment.mounts[1] / "open/database").open("rb", 0))

    def _configure(self) -> None:
        fs = self._fs
        settings = {
            "history_age_s": RETENTION_S,
            "history_versions": 10_000,  # the checker expects that no version expires during an episode
            "snapshot_every_s": DAY_S,
            "snapshot_keep_s": RETENTION_S,
        }
        fs.admin.cluster.set_settings(settings)
        fs.mkdir("/logs")
        fs.admin.lifecycle.set("/logs", [LifecycleRule(id="expire", expire_s=_RULE_AGE_S)])
        fs.buckets.create("versioned", versioning="Enabled")
        old_versions = LifecycleRule(id="old-versions", noncurrent_s=_RULE_AGE_S, expire_delete_markers=True)
        fs.admin.lifecycle.set("/versioned", [old_versions])
        fs.buckets.create("locked", object_lock=True)
        fs.admin.history_policies.set("/locked", HistoryPolicy(age_s=RETENTION_S))

    def activities(self) -> list[Callable[[int], None]]:
        """Each takes the number of the day."""
        return [
            self.run_checker,
            self.write_project,
            self.write_versions,
            self.use_credentials,
            self.use_open_files,
            self.forget_secret,
            self.abandon_upload,
            self.skip_revisions,
        ]

    def run_checker(self, day: int) -> None:
        episode = Episode(self._deployment)
        difference = episode.run(itertools.islice(self._generator.steps(episode), _CHECKER_STEPS))
        self.checker_steps += len(episode.steps)
        self._fs.buckets.delete(episode.bucket, force=True)
        assert difference is None, str(Failure(difference, episode.steps))

    def write_project(self, day: int) -> None:
        """A directory with a quota, a rule and a snapshot, which is deleted after a few days."""
        fs = self._fs
        directory = f"/projects/{day}"
        with fs.transaction() as transaction:
            for number, size in enumerate(_FILE_SIZES):
                transaction.write(f"{directory}/data/{number}", self._random.randbytes(size), parents=True)
            transaction.write(f"/logs/{day}.log", self._random.randbytes(70_000))
        fs.admin.quotas.set(directory, files_max=100)
        fs.admin.lifecycle.set(directory, [LifecycleRule(id="expire", prefix="data/0", expire_s=HOUR_S)])
        fs.snapshots.create(f"day-{day}", expires_s=RETENTION_S)
        if day > RETENTION_DAYS:
            fs.remove(f"/projects/{day - RETENTION_DAYS}", recursive=True)

    def write_versions(self, day: int) -> None:
        self._s3.put_object(Bucket="versioned", Key="report", Body=self._random.randbytes(70_000))
        self._s3.put_object(Bucket="versioned", Key=f"temporary/{day}", Body=self._random.randbytes(1000))
        self._s3.delete_object(Bucket="versioned", Key=f"temporary/{day}")
        lock = ObjectLockRequest(mode="compliance", retain_until_ms=int(time.time() + _RULE_AGE_S) * 1000)
        self._fs.write(f"/locked/{day}", self._random.randbytes(1000), object_lock=lock)
        self._s3.delete_object(Bucket="locked", Key=str(day))

    def use_credentials(self, day: int) -> None:
        """Create and use a token, a lease, a share link and an S3 key. They are never revoked, but expire."""
        content = self._random.randbytes(1000)
        self._tokens[day] = self._fs.admin.tokens.create(f"job-{day}", ["writer:/"], expires_s=RETENTION_S)
        with self._cluster.client(token=self._tokens[day]) as job:
            job.write("/versioned/result", content)
            job.leases.acquire(f"job-{day}")
            link = job.shares.create("/versioned/result")
        expect_status(self._deployment.http.request("GET", link), 200)

        secret = self._fs.admin.tokens.create(f"key-{day}", ["reader:/"], expires_s=RETENTION_S, s3=True)
        request = AWSRequest("GET", f"{self._cluster.url_of('s3')}/versioned/result")
        S3SigV4QueryAuth(Credentials(f"key-{day}", secret), "s3", "us-east-1").add_auth(request)
        response = expect_status(self._deployment.http.request("GET", request.url), 200)
        expect_content("/versioned/result", response.data, content)

        if expired := self._tokens.pop(day - RETENTION_DAYS - 1, None):
            url = f"{self._cluster.url}/v1/files/versioned/result"
            headers = {"Authorization": f"Bearer {expired}"}
            expect_status(self._deployment.http.request("GET", url, headers=headers), 401)

    def use_open_files(self, day: int) -> None:
        """A database and a log stay open on one mount for the whole run, and the database also on the other."""
        page = self._random.randbytes(_PAGE_BYTES)
        offset = self._random.randrange(0, _OPEN_FILE_BYTES, _PAGE_BYTES)
        os.pwrite(self._database.fileno(), page, offset)
        os.fsync(self._database.fileno())
        self._database_content[offset : offset + _PAGE_BYTES] = page
        expect_content("the open database", self._fs.read("/open/database"), bytes(self._database_content))
        os.pread(self._reader.fileno(), _PAGE_BYTES, offset)

        if day % RETENTION_DAYS == 0:  # like logrotate's copytruncate
            self._log.truncate(0)
            self._log_content = b""
        lines = self._random.randbytes(2000)
        self._log.write(lines)
        os.fsync(self._log.fileno())
        self._log_content += lines
        expect_content("the open log", self._fs.read("/open/log"), self._log_content)

        lock_file = self._mounted / f"{day}.lock"
        with lock_file.open("wb") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
        lock_file.unlink()

    def forget_secret(self, day: int) -> None:
        """Erase the end of a file, while a copy still shares its start."""
        self._fs.write("/notes", self._random.randbytes(1000))
        self._fs.copy("/notes", "/notes.copy", replace=True)
        leaked = self._fs.append("/notes", b"a password")
        self._fs.write("/notes", b"")
        self._fs.history.delete("/notes", leaked.revision)

    def abandon_upload(self, day: int) -> None:
        upload = {"Bucket": "versioned", "Key": f"unfinished-{day}"}
        upload_id = self._s3.create_multipart_upload(**upload)["UploadId"]
        self._s3.upload_part(**upload, UploadId=upload_id, PartNumber=1, Body=self._random.randbytes(70_000))

    def skip_revisions(self, day: int) -> None:
        """The events of the newest revisions are kept at any age. Use up as many as a busy cluster does, or no event
        would ever expire."""
        with self._fs.transaction() as transaction:
            transaction.revision_floor = self._fs.revision() + EVENTS_MIN // RETENTION_DAYS
            transaction.write("/busy", b"")
