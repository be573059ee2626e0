"""Each denied S3 request has exactly one audit record, whether the gateway or a node has denied it."""

import logging
import re
from collections.abc import Callable
from typing import Any

import pytest
import urllib3

from raftfs import LocalCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.support.iam_policies import allow, policy
from tests.support.s3_requests import DENIED, Key, ObjectRequests, Request, bucket_requests

TakeRecords = Callable[[], list[dict[str, Any]]]
SECRET = "a-secret-of-the-test"


@pytest.fixture
def take_records(caplog: pytest.LogCaptureFixture) -> TakeRecords:
    """Return a function that returns the records of rejections since its last call, from the node and the gateway."""
    caplog.set_level(logging.INFO, logger="raftfs.audit")

    def take() -> list[dict[str, Any]]:
        records = [record for record in caplog.records if record.name == "raftfs.audit"]
        caplog.clear()
        for record in records:
            line = record.getMessage()
            assert line.isascii()
            assert line.isprintable()
            assert SECRET not in line
        return [record.audit for record in records if record.audit["status"] >= 400]

    return take


@pytest.fixture
def root(endpoint: Endpoint) -> Key:
    return Key(endpoint.url, endpoint.key, endpoint.secret)


def new_key(endpoint: Endpoint, name: str, kind: str, bucket: str) -> Key:
    """Return a key that can read and write only ``bucket``."""
    fs = endpoint.fs
    if kind == "actions":
        fs.admin.tokens.create(name, [f"get,put,list:/{bucket}"], s3=True, token=SECRET)
        return Key(endpoint.url, name, SECRET)
    fs.admin.policies.set(name, policy(allow("GetObject PutObject ListBucket", f"{bucket} {bucket}/*")))
    fs.admin.users.set(name, secret=SECRET, policies=[name])
    user = Key(endpoint.url, name, SECRET)
    if kind == "service-account":
        fs.admin.service_accounts.create(f"{name}-app", SECRET, parent=name)
        return Key(endpoint.url, f"{name}-app", SECRET)
    return user.assume_role() if kind == "temporary" else user


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["user", "actions", "service-account", "temporary"])
def test_every_denied_operation_has_one_record_that_names_the_key(
    endpoint: Endpoint, root: Key, bucket: str, take_records: TakeRecords, kind: str
) -> None:
    other = f"audit-{kind}"
    root.must("PUT", f"/{other}", **{"x-amz-bucket-object-lock-enabled": "true"})
    key = new_key(endpoint, other, kind, bucket)
    key.must("PUT", f"/{bucket}/own", "opens the fast paths")
    requests = dict([*ObjectRequests(root, other, "in/"), *bucket_requests(root, other, f"{other}-spare")])
    wrong = []
    denied = 0
    for name, prepare in requests.items():
        request = prepare()
        take_records()
        is_denied = key.outcome(request) == DENIED
        denied += is_denied
        found = take_records()
        if [one.get("token", one.get("caller")) for one in found] != [key.id] * is_denied:
            wrong.append(f"{name} (denied: {is_denied}): {found}")
    assert not wrong, "\n".join(wrong)
    assert denied > 70


def test_gateway_does_not_repeat_the_records_of_nodes(
    endpoint: Endpoint, bucket: str, take_records: TakeRecords
) -> None:
    key = Key(endpoint.url, "audit-role", endpoint.fs.admin.tokens.create("audit-role", ["reader:/elsewhere"], s3=True))
    for method in ("GET", "HEAD", "PUT", "DELETE") * 2:
        assert key.outcome(Request(method, f"/{bucket}/a")) == DENIED
        assert [(one["caller"], one["route"]) for one in take_records()] == [(key.id, "files")]


def test_record_names_the_operation_and_the_denied_path(
    endpoint: Endpoint, bucket: str, take_records: TakeRecords
) -> None:
    key = new_key(endpoint, "audit-copier", "temporary", bucket)
    source = "elsewhere/a%0Acaller=%22root%20token%22%1B%E2%80%A8"
    assert key.outcome(Request("PUT", f"/{bucket}/copy", "", {"x-amz-copy-source": source})) == DENIED
    assert take_records() == [
        {
            "caller": "audit-copier",
            "token": key.id,
            "address": "127.0.0.1",
            "method": "PUT",
            "route": "s3",
            "operation": "CopyObject",
            "paths": ['/elsewhere/a\ncaller="root token"\x1b\u2028'],
            "status": 403,
            "error": "forbidden",
            "reason": "AccessDenied",
        }
    ]


def test_bulk_deletion_has_a_record_for_each_denied_key(
    endpoint: Endpoint, bucket: str, take_records: TakeRecords
) -> None:
    endpoint.fs.admin.tokens.create("audit-bulk", [f"delete:/{bucket}/mine"], s3=True, token=SECRET)
    keys = ["mine/a", "theirs/a", "theirs/b"]
    for key in keys:
        endpoint.fs.write(f"/{bucket}/{key}", b"x", parents=True)
    objects = {"Objects": [{"Key": key} for key in keys]}
    assert len(endpoint.client("audit-bulk", SECRET).delete_objects(Bucket=bucket, Delete=objects)["Errors"]) == 2
    denied = sorted(path for one in take_records() for path in one["paths"])
    assert denied == [f"/{bucket}/theirs/a", f"/{bucket}/theirs/b"]


def test_failed_authentication_names_the_key_unless_it_may_be_a_secret(
    endpoint: Endpoint, bucket: str, take_records: TakeRecords
) -> None:
    def record_of(status: int) -> tuple[str | None, str]:
        assert status == 403
        (found,) = take_records()
        assert "caller" not in found
        return found.get("subject"), found.get("reason")

    user = new_key(endpoint, "audit-signer", "user", bucket)
    wrong = user._replace(secret="wrong")
    read = Request("GET", f"/{bucket}/a")
    for request in (read, Request("POST", f"/{bucket}", form_key="a"), Request("GET", "/minio/admin/v3/info")):
        assert record_of(wrong.send(request).status) == (user.id, "SignatureDoesNotMatch")
    with pytest.raises(AssertionError, match="SignatureDoesNotMatch"):
        wrong.assume_role()
    assert record_of(403) == (user.id, "SignatureDoesNotMatch")
    for version, lifetime_s in (("s3", -5), ("s3v4", 1)):
        client = endpoint.client(user.id, SECRET, signature_version=version)
        url = client.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "a"}, ExpiresIn=lifetime_s)
        url = re.sub(r"(X-Amz-Date=|%2F)20[0-9]{2}", r"\g<1>2020", url)  # signed long ago
        assert record_of(urllib3.request("GET", url).status) == (user.id, "AccessDenied")
    assert record_of(Key(endpoint.url, SECRET, user.id).send(read).status) == (None, "InvalidAccessKeyId")
    endpoint.fs.admin.users.set(user.id, enabled=False)
    assert record_of(wrong.send(read).status) == (user.id, "InvalidAccessKeyId")


def test_anonymous_denials_have_one_record(endpoint: Endpoint, bucket: str, take_records: TakeRecords) -> None:
    endpoint.fs.write(f"/{bucket}/a", b"x")
    wrong = []
    for method, target in (
        *(("GET", one) for one in ("", "/a", "?policy", "?location", "/a?versionId=null")),
        *(("HEAD", one) for one in ("", "/a")),
        *(("PUT", "/a"), ("DELETE", "/a"), ("OPTIONS", "/a")),
    ):
        headers = {"Origin": "https://a.example", "Access-Control-Request-Method": "GET"}
        assert urllib3.request(method, f"{endpoint.url}/{bucket}{target}", headers=headers).status == 403
        if len(found := take_records()) != 1:
            wrong.append(f"{method} {target}: {found}")
    assert not wrong, "\n".join(wrong)


def test_denials_of_the_admin_api_are_recorded(endpoint: Endpoint, bucket: str, take_records: TakeRecords) -> None:
    user = new_key(endpoint, "audit-admin", "user", bucket)
    for route in ("list-users", "list-service-accounts?user=everything"):
        path = f"/minio/admin/v3/{route}"
        assert user.send(Request("GET", path)).status == 403
        assert [(one["caller"], one["paths"]) for one in take_records()] == [(user.id, [path.partition("?")[0]])]


def test_probes_for_public_access_are_no_denials(
    endpoint: Endpoint, s3: Any, bucket: str, take_records: TakeRecords
) -> None:
    s3.put_object(Bucket=bucket, Key="a", Body=b"x", ACL="private")
    s3.get_bucket_acl(Bucket=bucket)
    s3.get_object_acl(Bucket=bucket, Key="a")
    assert take_records() == []

    token = endpoint.fs.admin.tokens.create("audit-prober", ["admin:/elsewhere"])
    url = f"{endpoint.fs.options.endpoints[0]}/v1/files/{bucket}/a?public=true"
    for headers in ({}, {"Authorization": f"Bearer {token}"}):  # only a gateway's probes are exempt
        assert urllib3.request("GET", url, headers={"Raftfs-Probe": "true", **headers}).status in (401, 403)
        assert len(take_records()) == 1


def test_changes_of_permissions_name_them(endpoint: Endpoint, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO, logger="raftfs.audit")
    fs = endpoint.fs
    fs.admin.users.set("audit-promoted", secret=SECRET, policies=["readonly"])
    fs.admin.users.attach("audit-promoted", ["consoleAdmin"])
    fs.admin.users.detach("audit-promoted", ["readonly"])
    fs.admin.tokens.create("audit-granted", ["admin:/team"])
    expected = ('policies=["readonly"]', 'attach=["consoleAdmin"]', 'detach=["readonly"]', 'grants=["admin:/team"]')
    lines = [record.getMessage() for record in caplog.records if record.name == "raftfs.audit"]
    for field, line in zip(expected, lines, strict=True):
        assert field in line


@pytest.mark.cluster
def test_gateway_logs_the_denials_of_nodes_without_access_control() -> None:
    with LocalCluster(nodes=1, s3=True) as cluster, cluster.client() as fs:
        fs.write("/theirs/a", b"x", parents=True)
        fs.admin.tokens.create("narrow", ["get,put,delete:/mine"], s3=True, token=SECRET)
        key = Key(cluster.s3_environment["AWS_ENDPOINT_URL"], "narrow", SECRET)
        deletion = Request("POST", "/theirs?delete", "<Delete><Object><Key>a</Key></Object></Delete>")
        requests = [deletion, Request("GET", "/theirs/a"), Request("PUT", "/theirs/a", "x")] * 2
        assert [key.outcome(request) for request in requests] == [DENIED] * len(requests)
        logs = [cluster.log_path(name).read_text() for name in cluster.servers]
    records = [line for text in logs for line in text.splitlines() if "raftfs.audit" in line]
    assert len(records) == len(requests)
    assert all('caller="narrow"' in line and 'paths=["/theirs/a"]' in line for line in records)
