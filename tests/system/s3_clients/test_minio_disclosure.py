"""A key with a narrow policy learns nothing from raftfs's responses that MinIO's responses withhold from it."""

import itertools
import json
import re
from collections.abc import Iterator
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from typing import NamedTuple
from xml.etree import ElementTree

import pytest

from tests.support.iam_policies import allow, lakekeeper_policy, policy, with_prefix
from tests.support.s3_requests import Key, ObjectRequests, Request, deletion, element, setting_requests
from tests.system.s3_clients import servers

SINGLE_ACTIONS = (
    "GetObject", "PutObject", "DeleteObject", "ListBucket", "ListBucketVersions", "ListBucketMultipartUploads",
    "ListMultipartUploadParts", "AbortMultipartUpload", "GetObjectTagging", "PutObjectTagging", "PutObjectRetention",
    "PutObjectLegalHold", "GetBucketLocation", "GetBucketVersioning", "GetLifecycleConfiguration", "GetBucketPolicy",
    "GetBucketObjectLockConfiguration", "ListAllMyBuckets", "CreateBucket", "DeleteBucket",
)  # fmt: skip
COMBINATIONS = {
    "backup": "GetObject PutObject DeleteObject DeleteObjectVersion ListBucket",
    "application": "GetObject GetObjectVersion GetObjectAttributes PutObject DeleteObject ListBucket",
    "cleaner": "DeleteObject DeleteObjectVersion PutObjectRetention",
    "lock auditor": "GetObjectRetention GetObjectLegalHold",
    "tag reader": "ListBucket GetObjectTagging",
}
STATEMENTS = {
    **{name: [allow(actions, "app app/*")] for name, actions in COMBINATIONS.items()},
    "tenant": [allow("*", "app/in/*"), with_prefix("app", "in/*")],
    "catalog": json.loads(lakekeeper_policy("app", "in"))["Statement"],
    **{action: [allow(action, "app app/*")] for action in SINGLE_ACTIONS},
    "another bucket": [],
}
OTHER_STATEMENT = allow("PutObject", "canary-grant/*")
"""Part of every policy. The holder of a presigned URL also reads errors, and must not learn the key's other uses."""

RETAIN_UNTIL = datetime.now(UTC) + timedelta(days=400)
ATTRIBUTES = {"x-amz-meta-note": "canary-metadata", "x-amz-tagging": "note=canary-tag"}
OTHER_ATTRIBUTES = {"x-amz-meta-note": "canary-note", "x-amz-tagging": "note=canary-label"}
RETENTION = {
    "x-amz-object-lock-mode": "COMPLIANCE",
    "x-amz-object-lock-retain-until-date": f"{RETAIN_UNTIL:%Y-%m-%dT%H:%M:%SZ}",
}
HOLD = {"x-amz-object-lock-legal-hold": "ON"}
SETTINGS = {
    "tagging": "<Tagging><TagSet><Tag><Key>note</Key><Value>canary-setting</Value></Tag></TagSet></Tagging>",
    "lifecycle": (
        "<LifecycleConfiguration><Rule><ID>canary-rule</ID><Status>Enabled</Status><Filter><Prefix>in</Prefix></Filter>"
        "<Expiration><Days>900</Days></Expiration></Rule></LifecycleConfiguration>"
    ),
    "policy": policy({**allow("GetObject", "app/canary-public/*"), "Principal": {"AWS": ["*"]}}),
}
CANARIES = re.compile(rf"canary-[a-z]+|compliance|legal[ -]hold|{RETAIN_UNTIL:%Y-%m-%d}", re.IGNORECASE)
TRANSPORT_HEADERS = {"connection", "content-length", "content-type", "transfer-encoding", "vary", "accept-ranges"}
KNOWN_DIFFERENCES = {
    # Keys are paths, so a key cannot be written below another one. The manual says that "put" reveals names.
    ("PutObject, below", "existence"),
    # MinIO takes this prefix for a whole key. It shows the same key all uploads if the prefix is empty.
    ("GET ?uploads&prefix=out%2F", "canary canary-upload"),
}
_numbers = itertools.count()

Facts = frozenset[str]


class Probe(NamedTuple):
    """``twin`` is the same request for something that does not exist."""

    request: Request
    twin: Request | None = None


class Observation(NamedTuple):
    facts: Facts
    reveals_existence: bool


def facts_of(key: Key, request: Request) -> Facts:
    """Return what a response shows: its outcome, the names of its headers and elements, and the canaries in it."""
    response = key.send(request)
    body = response.data.decode()
    facts = {f"status {response.status}"}
    facts |= {f"code {code}" for code in re.findall("<Code>(.*?)</Code>", body)}
    facts |= {f"header {name}" for name in set(map(str.lower, response.headers)) - TRANSPORT_HEADERS}
    if body.startswith("<") and response.status < 300:
        facts |= {f"element {each.tag.rpartition('}')[2]}" for each in ElementTree.fromstring(body).iter()}
    canaries = set(CANARIES.findall(f"{response.headers} {body}")) - set(CANARIES.findall(repr(request)))
    return frozenset(facts | {f"canary {canary.lower().replace(' ', '-')}" for canary in canaries})


class Store:
    """A server with the bucket ``app``, which has canaries in all that it can store."""

    def __init__(self, url: str) -> None:
        self.root = root = Key(url, servers.KEY, servers.SECRET)
        root.must("PUT", "/app", **{"x-amz-bucket-object-lock-enabled": "true"})
        root.must("PUT", "/canary-bucket")
        for subresource, document in SETTINGS.items():
            root.must("PUT", f"/app?{subresource}", document)
        self._objects = ObjectRequests(root, "app", "in/", **ATTRIBUTES, **RETENTION, **HOLD)
        for key in ("in-canary-sibling", "out/file", "out/canary-name", "in/directory/canary-child", "in/plain"):
            self._put(key, "canary-content", **OTHER_ATTRIBUTES)
        for key in ("in/deleted", "out/deleted", "in/canary-deleted"):
            self._put(key, "canary-old", **OTHER_ATTRIBUTES)
            root.must("DELETE", f"/app/{key}")
        self._retained = self._put("in/retained", "data", **RETENTION)
        self._held = self._put("in/held", "data", **HOLD)
        self._upload = element(root.must("POST", "/app/out/upload?uploads"), "UploadId")
        root.must("POST", "/app/out/canary-upload?uploads")
        self._absent_version = self._put("in/purged", "data")
        root.must("DELETE", f"/app/in/purged?versionId={self._absent_version}")
        self.seen_by_root = self.observe(root)

    def _put(self, key: str, data: str, **headers: str) -> str:
        return self.root.must("PUT", f"/app/{key}", data, **headers).headers["x-amz-version-id"]

    def observe(self, key: Key) -> dict[str, Observation]:
        seen = {}
        for name, probe in itertools.chain(self._reads(), self._listings(), self._writes()):
            facts = facts_of(key, probe.request)
            seen[name] = Observation(facts, probe.twin is not None and facts_of(key, probe.twin) != facts)
        return seen

    def _reads(self) -> Iterator[tuple[str, Probe]]:
        for name, request in self._objects.reads().items():
            yield name, _probe(request, "in/file", "in/absent")
        for name, request in setting_requests("app").items():
            if request.method in ("GET", "HEAD"):
                yield name, Probe(request)
        for method, key in itertools.product(("GET", "HEAD"), ("in/plain", "in/deleted", "in/directory/", "out/file")):
            absent = re.sub("/[a-z]+", "/absent", key)
            yield f"{method} {key}", _probe(Request(method, f"/app/{key}"), key, absent)
        for subresource in ("tagging", "retention", "acl"):
            yield f"GET in/deleted?{subresource}", _probe(Request("GET", f"/app/in/deleted?{subresource}"), "deleted")
        for target in ("", "?location", "?versioning", "/key"):
            yield f"GET bucket{target}", _probe(Request("GET", f"/canary-bucket{target}"), "bucket")
        yield "HEAD bucket", _probe(Request("HEAD", "/canary-bucket"), "bucket")
        yield "HeadObject, tags", Probe(Request("HEAD", "/app/in/plain", "", {"x-amz-tagging-directive": "ACCESS"}))
        yield "GetObject, unmodified", Probe(Request("GET", "/app/in/file", "", {"If-None-Match": "*"}))
        yield "GetObject, beyond the end", _probe(Request("GET", "/app/in/file", "", {"Range": "bytes=99-"}), "file")
        yield (
            "ListParts, outside",
            _probe(Request("GET", f"/app/out/upload?uploadId={self._upload}"), "upload?", "absent?"),
        )

    def _listings(self) -> Iterator[tuple[str, Probe]]:
        kinds = ("list-type=2&metadata=true&fetch-owner=true", "versions&metadata=true", "uploads", "delimiter=%2F")
        for kind, prefix in itertools.product(kinds, ("", "in", "in%2F", "out%2F")):
            yield f"GET ?{kind}&prefix={prefix}", Probe(Request("GET", f"/app?{kind}&prefix={prefix}"))

    def _writes(self) -> Iterator[tuple[str, Probe]]:
        """Yield writes that are rejected, or that change only an object which is created for them."""
        for name, version in (("retained", self._retained), ("held", self._held)):
            request = Request("DELETE", f"/app/in/{name}?versionId={version}")
            yield f"DeleteObject, {name}", _probe(request, version, self._absent_version)
            yield f"DeleteObjects, {name}", Probe(deletion("app", f"in/{name}", version))
        shorter = f"<Mode>GOVERNANCE</Mode><RetainUntilDate>{RETAIN_UNTIL - timedelta(days=9):%Y-%m-%dT%H:%M:%SZ}"
        document = f"<Retention>{shorter}</RetainUntilDate></Retention>"
        yield "PutObjectRetention, shorter", Probe(Request("PUT", "/app/in/retained?retention", document))
        yield "CreateBucket", Probe(Request("PUT", "/canary-bucket"))
        yield "DeleteBucket", Probe(Request("DELETE", "/app"))
        for name, request in {
            "PutObject": Request("PUT", "/app/KEY", "data"),
            "PutObject, If-None-Match": Request("PUT", "/app/KEY", "data", {"If-None-Match": "*"}),
            "PutObject, below": Request("PUT", "/app/KEY/below", "data"),
            "CopyObject": Request("PUT", "/app/in/copy", "", {"x-amz-copy-source": "/app/KEY"}),
            "CreateMultipartUpload": Request("POST", "/app/KEY?uploads"),
            "PutObjectTagging": Request("PUT", "/app/KEY?tagging", "<Tagging><TagSet/></Tagging>"),
            "PutObjectLegalHold": Request("PUT", "/app/KEY?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>"),
            "DeleteObject": Request("DELETE", "/app/KEY"),
            "DeleteObjects": deletion("app", "KEY"),
        }.items():
            key = f"in/written-{next(_numbers)}"
            self._put(key, "data", **ATTRIBUTES, **RETENTION)
            yield name, _probe(_replace(request, "KEY", key), "written")


def _replace(request: Request, old: str, new: str) -> Request:
    headers = {name: value.replace(old, new) for name, value in request.headers.items()}
    return Request(request.method, request.target.replace(old, new), request.body.replace(old, new), headers)


def _probe(request: Request, name: str, absent_name: str = "absent") -> Probe:
    twin = _replace(request, name, absent_name)
    return Probe(request, None if twin == request else twin)


@pytest.fixture(scope="module")
def stores(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Store]]:
    with ExitStack() as stack:
        yield [
            Store(stack.enter_context(servers.running(server, tmp_path_factory.mktemp("server")))["endpoint_url"])
            for server in (servers.minio, servers.raftfs)
        ]


def find_leaks(minio: Store, raftfs: Store, document: str) -> set[tuple[str, str]]:
    """Return the requests and facts that raftfs shows to a key with this policy, and MinIO does not."""
    on_minio = minio.observe(minio.root.assume_role(document))
    on_raftfs = raftfs.observe(raftfs.root.assume_role(document))
    # What the key can read with the object is no secret in an error or a 304.
    readable = {fact for fact in on_minio["GetObject"].facts if fact.startswith("canary")}
    leaks = set()
    for name, seen in on_raftfs.items():
        for fact in seen.facts - on_minio[name].facts - readable:
            # What MinIO does not even show to root is a difference of the protocol, unless it has stored data.
            if fact.startswith("canary") or fact in minio.seen_by_root[name].facts:
                leaks.add((name, fact))
        if seen.reveals_existence and not on_minio[name].reveals_existence:
            leaks.add((name, "existence"))
    return leaks


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", STATEMENTS)
def test_key_learns_no_more_than_on_minio(stores: list[Store], name: str) -> None:
    assert find_leaks(*stores, policy(*STATEMENTS[name], OTHER_STATEMENT)) - KNOWN_DIFFERENCES == set()
