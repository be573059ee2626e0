"""The users of raftfs's own interfaces: a mount, a lease holder, a person who signs in, and an administrator."""

import base64
import os
import stat
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import pytest

from raftfs import Client, LifecycleRule, errors
from raftfs.common.protocol.headers import WANTS_AUTHORS
from raftfs.models.buckets import CorsRule, HistoryPolicy, PublicAccessBlock
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable
from tests.support.http_requests import send
from tests.system.recovery.responses import Responses, fingerprint

_DAY_S = 86_400
_LINK_PASSWORD = "open sesame"
_CONFIGURATION_ROUTES = (
    "bindings",
    "buckets",
    "cluster/cors",
    "cluster/settings",
    "history-policies",
    "lifecycle",
    "object-lock",
    "people",
    "quotas",
    "retention",
    "shares",
    "snapshots",
    "tokens",
)


class MountUser:
    """Works in ``/home`` through a mount, with a token for only that directory."""

    def __init__(self, admin: Client, url: str, scratch: Path) -> None:
        skip_unless_mountable()
        admin.mkdir("/home")
        self._url = url
        self._scratch = scratch
        self._token_file = scratch / "laptop.token"
        self._token_file.touch(0o600)
        self._token_file.write_text(admin.admin.tokens.create("laptop", ["writer:/home"], expires_s=30 * _DAY_S))

    def first_round(self) -> None:
        with self._mounted(self._url) as home:
            (home / "project/empty").mkdir(parents=True)
            script = home / "project/build.sh"
            script.write_text("make\n")
            script.chmod(0o750)
            os.setxattr(script, "user.origin", b"laptop")
            os.utime(script, (1_600_000_000, 1_600_000_000))
            (home / "latest").symlink_to("project/build.sh")
            (home / "log").write_text("first\n")

    def second_round(self) -> None:
        with self._mounted(self._url) as home:
            (home / "project").rename(home / "renamed")
            with (home / "log").open("a") as log:
                log.write("second\n")

    def record(self, responses: Responses, url: str, token_file: Path | None = None) -> None:
        with self._mounted(url, token_file) as home:
            for path in home.rglob("*"):
                responses.add(f"mount {path.relative_to(home)}", _describe_file(path))

    def check_continues(self, url: str) -> None:
        with self._mounted(url) as home:
            with (home / "log").open("a") as log:
                log.write("afterwards\n")
            assert (home / "log").read_text() == "first\nsecond\nafterwards\n"

    @contextmanager
    def _mounted(self, url: str, token_file: Path | None = None) -> Iterator[Path]:
        directory = Path(tempfile.mkdtemp(dir=self._scratch), "home")
        mount = MountProcess(directory, f"{url}:/home", "--token", f"@{token_file or self._token_file}")
        try:
            yield directory
        finally:
            assert mount.stop() == 0


def _describe_file(path: Path) -> dict[str, Any]:
    status = path.lstat()
    found = {name: getattr(status, f"st_{name}") for name in ("mode", "uid", "gid", "size", "mtime_ns")}
    if stat.S_ISLNK(status.st_mode):
        found["target"] = os.readlink(path)
    if stat.S_ISREG(status.st_mode):
        found["content"] = fingerprint(path.read_bytes())
        found["attributes"] = {name: os.getxattr(path, name) for name in os.listxattr(path)}
    return found


class LeaseHolder:
    """A job that runs under a lease. Like an external system, it remembers the highest numbers that it has seen."""

    def __init__(self, admin: Client) -> None:
        self._token = admin.admin.tokens.create("scheduler", ["writer:/jobs"])
        self._highest_fencing_token = 0
        self._highest_revision = 0

    def work(self, url: str) -> None:
        for _ in range(3):
            self._highest_fencing_token, self._highest_revision = self._run_job(url)

    def check_continues(self, url: str) -> None:
        fencing_token, revision = self._run_job(url)
        assert fencing_token > self._highest_fencing_token
        assert revision > self._highest_revision

    def _run_job(self, url: str) -> tuple[int, int]:
        with Client([url], token=self._token) as fs, fs.lease("/jobs/nightly") as lease:
            written = fs.write("/jobs/result", b"%d" % lease.token, parents=True, lease=lease)
            return lease.token, written.revision


class Team:
    """People who sign in and share files, and the configuration that their administrator has made."""

    def __init__(self, admin: Client, url: str) -> None:
        self._admin = admin
        self._url = url
        self._tokens = {"auditor": admin.admin.tokens.create("auditor", ["admin:/"])}
        self._links: dict[str, str] = {}

    def first_round(self) -> None:
        admin = self._admin
        admin.admin.cluster.set_settings({"history_versions": 7, "session_s": 2 * _DAY_S})
        admin.mkdir("/team/wiki", parents=True)
        admin.admin.history_policies.set("/team/wiki", HistoryPolicy(age_s=400 * _DAY_S))
        admin.admin.quotas.set("/team", bytes_max=100_000)
        admin.admin.bindings.create("staff", "company", "groups", "staff", ["writer:/team"])
        with self._signed_in(self._url) as person:
            self._tokens["personal key"] = person.auth.create_key("tablet").secret
        self._tokens["revoked"] = admin.admin.tokens.create("intern", ["reader:/team"], requests_per_s=100)
        self._work(1)
        admin.snapshots.create("mistake")

    def second_round(self) -> None:
        admin = self._admin
        admin.admin.cluster.set_cors(["https://intranet.example"])
        admin.buckets.set("assets", cors=[CorsRule(origins=["https://shop.example"], methods=["GET"])])
        admin.buckets.set("records", public_access_block=PublicAccessBlock(block_public_policy=True))
        admin.admin.lifecycle.set("/team/wiki", [LifecycleRule(id="scratch", prefix="scratch", expire_s=7 * _DAY_S)])
        admin.admin.tokens.allow_certificate("build-server", ["reader:/team"])
        admin.admin.tokens.revoke("intern")
        admin.shares.delete(self._links["plain 1"])
        admin.snapshots.delete("mistake")
        admin.write("/team/press/release", b"news", parents=True)
        admin.shares.create("/team/press", public=True)
        self._work(2)
        admin.remove("/team/wiki/page-1")
        admin.write("/team/plan", b"after the last snapshot")

    def _work(self, number: int) -> None:
        with Client([self._url], token=self._tokens["personal key"]) as person:
            for draft in range(3):
                person.write(f"/team/wiki/page-{number}", b"draft %d" % draft, metadata={"draft": str(draft)})
            person.write("/team/plan", b"plan %d" % number, content_type="text/markdown")
            person.write(f"/team/report-{number}", b"report %d" % number)
        admin = self._admin
        for draft in range(2):  # S3 derives the ETags of these versions, as it did not write them
            admin.write(f"/documents/scan-{number}", b"scan %d" % draft)
        self._links[f"plain {number}"] = admin.shares.create(f"/team/report-{number}")
        self._links[f"protected {number}"] = admin.shares.create("/team/plan", password=_LINK_PASSWORD)
        report = admin.stat(f"/team/report-{number}")
        self._links[f"pinned {number}"] = admin.shares.create(report.path, revision=report.revision)
        admin.write("/team/temporary", b"only in snapshot %d" % number)
        admin.snapshots.create(f"quarter-{number}", expires_s=30 * _DAY_S, locked=number == 1)
        admin.remove("/team/temporary")

    def record(self, responses: Responses, url: str, token_file: Path | None = None) -> None:
        def get(name: str, target: str, authorization: str = "") -> Any:
            headers = {"Authorization": authorization, WANTS_AUTHORS: "true"} if authorization else {}
            response = send(url, "GET", target, headers=headers)
            is_json = response.headers.get("content-type", "").startswith("application/json")
            body = response.json if is_json else response.code or fingerprint(response.body)
            if name == "people":  # sessions end with their cluster
                body["tokens"] = [token for token in body["tokens"] if token["kind"] != "session"]
            responses.add(f"API {name}", {"status": response.status, "headers": response.headers, "body": body})
            return body

        auditor = f"Bearer {token_file.read_text().strip() if token_file else self._tokens['auditor']}"
        configuration = {route: get(route, f"/v1/{route}", auditor) for route in _CONFIGURATION_ROUTES}
        for name, token in self._tokens.items():
            get(f"whoami as {name}", "/v1/whoami", f"Bearer {token}")
            get(f"file as {name}", "/v1/files/documents/scan-1", f"Bearer {token}")
        for name, link in self._links.items():
            get(f"link {name}", urlsplit(link).path)
        password = base64.b64encode(f":{_LINK_PASSWORD}".encode()).decode()
        get("link with its password", urlsplit(self._links["protected 1"]).path, f"Basic {password}")
        for path in ("/team/press/release", "/team/plan"):
            get(f"anonymous {path}", f"/v1/files{path}")

        for directory in ("/home", "/jobs", "/team"):
            get(f"tree {directory}", f"/v1/dirs{directory}?recursive=true", auditor)
        for path in ("/team/wiki/page-1", "/team/wiki/page-2", "/documents/contract-1"):
            history = get(f"history {path}", f"/v1/history{path}", auditor)
            for age, version in enumerate(history.get("versions", ())):
                get(f"version {age} of {path}", f"/v1/files{path}?revision={version['at']}", auditor)
        for snapshot in configuration["snapshots"]["snapshots"]:
            query = f"revision={snapshot['revision']}"
            tree = get(f"snapshot {snapshot['name']}", f"/v1/dirs/?recursive=true&{query}", auditor)
            for entry in tree["entries"]:
                if entry["type"] == "file" and entry["path"].startswith("/team/"):
                    target = f"/v1/files{quote(entry['path'])}?{query}"
                    get(f"{entry['path']} in snapshot {snapshot['name']}", target, auditor)

    def check_continues(self, url: str) -> None:
        with self._signed_in(url) as person:
            person.write("/team/afterwards", b"x")
            with pytest.raises(errors.QuotaExceeded):
                person.write("/team/too-large", bytes(100_000))
        with Client([url], token=self._tokens["auditor"]) as auditor, pytest.raises(errors.ObjectLocked):
            auditor.snapshots.delete("quarter-1")

    def _signed_in(self, url: str) -> Client:
        with Client([url]) as anonymous:
            session = anonymous.auth.login_with_device("company", anonymous.auth.start_device_login("company"))
        return Client([url], token=session.secret)
