"""MinIO and raftfs with the same buckets and the same user, whose policies a test changes on both."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

from minio import MinioAdmin
from minio.credentials import StaticProvider

from tests.support.s3_requests import DENIED, Key, ObjectRequests, Preparation, Request, bucket_requests
from tests.system.s3_clients import servers

USER = "ann"
DIRECTORIES = ("app/in/", "app/inbox/", f"app/{USER}/", "app2/in/", f"{USER}-data/in/")
SPARE_BUCKETS = {"app": "app-new", "app2": "spare", f"{USER}-data": f"{USER}-new"}
"""Each bucket, and the one that its requests create and delete."""

Case = tuple[str, str]
"""A directory or bucket, and the name of a request."""

MISSING_FROM_MINIO = (
    "BucketOwnershipControls",
    "PublicAccessBlock",
    "PutBucketAccelerateConfiguration",
    "PutBucketLogging",
    "PutBucketRequestPayment",
    "DELETE ?website",
)
"""MinIO rejects or ignores these without checking permissions, or takes them for another operation."""


class Server:
    def __init__(self, url: str) -> None:
        self.url = url
        self.root = Key(url, servers.KEY, servers.SECRET)
        self.user = Key(url, USER, f"{USER}-secret")
        self.admin = MinioAdmin(
            endpoint=url.removeprefix("http://"), credentials=StaticProvider(servers.KEY, servers.SECRET), secure=False
        )
        self.admin.user_add(self.user.id, self.user.secret)
        self.requests: dict[Case, Preparation] = {}
        for bucket, spare in SPARE_BUCKETS.items():
            self.root.must("PUT", f"/{bucket}", **{"x-amz-bucket-object-lock-enabled": "true"})
            self.requests |= {(bucket, name): prepare for name, prepare in bucket_requests(self.root, bucket, spare)}
        for directory in DIRECTORIES:
            requests = ObjectRequests(self.root, *directory.split("/", 1))
            self.requests |= {(directory, name): prepare for name, prepare in requests}

    def give_policies(self, documents: Sequence[str]) -> str | None:
        """Make these the user's only policies. Return the response if one of them or the attachment is rejected."""
        self._attach([])
        names = [f"policy{number}" for number in range(len(documents))]
        for name, document in zip(names, documents, strict=True):
            if rejection := self._put("add-canned-policy", document, name=name):
                return rejection
        return self._attach(names)

    def _attach(self, names: Sequence[str]) -> str | None:
        return self._put("set-user-or-group-policy", "", isGroup="false", policyName=",".join(names), userOrGroup=USER)

    def _put(self, route: str, body: str, **query: str) -> str | None:
        response = self.root.send(Request("PUT", f"/minio/admin/v3/{route}?{urlencode(query)}", body))
        assert response.status in (200, 400), response.data
        return None if response.status == 200 else response.data.decode()

    def allowed(self, key: Key, cases: Sequence[Case]) -> set[Case]:
        outcomes = {case: key.outcome(self.requests[case]()) for case in cases}
        return {case for case, outcome in outcomes.items() if outcome not in (DENIED, "403")}


@contextmanager
def running(server: Callable[..., list[str | Path]], directory: Path) -> Iterator[Server]:
    directory.mkdir()
    with servers.running(server, directory) as options:
        yield Server(options["endpoint_url"])
