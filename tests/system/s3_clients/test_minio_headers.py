"""Every write returns the headers that it returns on MinIO, because MinIO's SDKs read some that AWS does not send."""

import pytest

from tests.support.s3_requests import Key, ObjectRequests, Request, bucket_requests
from tests.system.s3_clients import servers

GENERAL_HEADERS = {
    "accept-ranges", "connection", "content-length", "content-type", "server", "strict-transport-security",
    "transfer-encoding", "vary", "x-amz-id-2", "x-content-type-options", "x-ratelimit-limit", "x-ratelimit-remaining",
    "x-xss-protection",
}  # fmt: skip
"""They say nothing about the result of a request."""
UNIQUE_VALUES = {"date", "location", "x-amz-request-id", "x-amz-version-id", "x-amz-copy-source-version-id"}
KNOWN_DIFFERENCES = {("PutObject, directory", "x-amz-expiration")}  # directories never expire
LIFECYCLE = (
    "<LifecycleConfiguration><Rule><ID>r</ID><Status>Enabled</Status><Filter><Prefix>in/</Prefix></Filter>"
    "<Expiration><Date>2100-01-01T00:00:00Z</Date></Expiration></Rule></LifecycleConfiguration>"
)


def observe(root: Key) -> dict[str, dict[str, str]]:
    """Return the response headers of each write that succeeds."""
    root.must("PUT", "/headers", **{"x-amz-bucket-object-lock-enabled": "true"})
    root.must("PUT", "/headers?lifecycle", LIFECYCLE)
    root.must("PUT", "/headers-plain")
    plain = "/headers-plain/key"
    requests = {
        **ObjectRequests(root, "headers", "in/").writes(),
        "PutObject, checksum": lambda: Request("PUT", plain, "data", {"x-amz-checksum-crc32": "rfPzYw=="}),
        "CopyObject, unversioned": lambda: Request("PUT", f"{plain}-copy", "", {"x-amz-copy-source": plain}),
        "DeleteObject, unversioned": lambda: Request("DELETE", plain),
        **dict(bucket_requests(root, "headers", "headers-spare")),
    }
    found = {}
    for name, prepare in requests.items():
        request = prepare()
        if request.method in ("GET", "HEAD"):
            continue
        response = root.send(request)
        if response.status < 300:
            found[name] = {header.lower(): value for header, value in response.headers.items()}
    return found


def test_writes_have_the_response_headers_of_minio(tmp_path_factory: pytest.TempPathFactory) -> None:
    observed = []
    for server in (servers.minio, servers.raftfs):
        with servers.running(server, tmp_path_factory.mktemp("server")) as options:
            observed.append(observe(Key(options["endpoint_url"], servers.KEY, servers.SECRET)))
    on_minio, on_raftfs = observed
    assert {"CopyObject", "CompleteMultipartUpload", "PutObject, checksum"} <= on_minio.keys() <= on_raftfs.keys()

    differences = {}
    for name, theirs in on_minio.items():
        for header in theirs.keys() - GENERAL_HEADERS:
            ours = on_raftfs[name].get(header)
            if ours is None or (ours != theirs[header] and header not in UNIQUE_VALUES):
                differences[name, header] = f"{name}: {header} is {ours}, not {theirs[header]}"
    assert differences.keys() == KNOWN_DIFFERENCES, "\n".join(differences.values())
