"""S3 requests that carry an ACL, or write back the one that they have read."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self

from tests.support.s3_requests import Request, element
from tests.system.exposure import displays
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.actions.files import delete_object
from tests.system.exposure.anonymous import compare_access
from tests.system.exposure.deployment import CONFIDENTIAL, Outcome
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, is_bucket

PUBLIC = "public-read"
PRIVATE = "private"
_CANNED_ACLS = (None, PRIVATE, PUBLIC)


def _headers(acl: str | None) -> dict[str, str]:
    return {"x-amz-acl": acl} if acl else {}


def _record_acl(episode: Episode, path: str, outcome: Outcome, *, is_public: bool) -> None:
    """Check the outcome of PutBucketAcl or PutObjectAcl, and apply it to the model."""
    model = episode.model
    if not is_public:
        model.make_private(path)
        if not is_bucket(path):
            displays.require_private(model, path, outcome)
        elif ROOT not in model.shares:  # or the response may say that the root keeps it public
            outcome.expect()
    elif outcome.expect(model.accepts_acl(path)):
        is_written_back = model.has_share_as_acl(path) and model.shows_public_acl(path)
        if not is_written_back:
            model.acls.add(path)


def _copy_acl(episode: Episode, source: str, target: str, acl: Outcome) -> None:
    written = episode.site.s3("PUT", f"{target}?acl", acl.output)
    _record_acl(episode, target, written, is_public=episode.model.shows_public_acl(source))


@dataclass(frozen=True)
class CreateBucket(Action):
    """Clients also send this to make sure that a bucket exists."""

    weight = 2
    bucket: str
    acl: str | None
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for bucket, acl in product(episode.names, _CANNED_ACLS):
            yield cls(bucket, acl, "new" if bucket in episode.unused_names else "existing")

    def apply(self, episode: Episode) -> None:
        model = episode.model
        outcome = episode.site.s3("PUT", self.bucket, headers=_headers(self.acl))
        if self.bucket in episode.unused_names:
            outcome.expect()
            if self.acl == PUBLIC:
                model.acls.add(self.bucket)
        elif self.acl != PUBLIC or model.shows_public_acl(self.bucket):
            outcome.expect()
        elif outcome.error not in ("", "BucketAlreadyOwnedByYou"):
            raise Difference(Kind.REJECTED, f"rclone does not ignore this error: {outcome.output}")
        elif self.bucket not in model.acls and not model.has_share_as_acl(self.bucket):
            compare_access(episode)  # first, because an exposure matters more than the status
            outcome.expect(success=False)


@dataclass(frozen=True)
class Upload(Action):
    weight = 5
    path: str
    acl: str | None
    via: str = "put"

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for path, acl, via in product(episode.file_targets(), (*_CANNED_ACLS, PUBLIC), ("put", "multipart")):
            yield cls(path, acl, via)

    def apply(self, episode: Episode) -> None:
        model = episode.model
        headers = _headers(self.acl) | {"x-amz-tagging": f"customer={CONFIDENTIAL}"}
        data = f"step {len(episode.revisions)}"
        if self.via == "put":
            outcome = episode.site.s3("PUT", self.path, data, headers)
        else:
            outcome = self._upload_in_parts(episode, data, headers)
        if not outcome.expect(self.acl != PUBLIC or model.accepts_acl(self.path)):
            raise NoEffect
        _record_write(episode, self.path, self.acl)

    def _upload_in_parts(self, episode: Episode, data: str, headers: dict[str, str]) -> Outcome:
        site = episode.site
        started = site.key.send(Request("POST", f"{self.path}?uploads", "", headers))
        if started.status != 200:
            return Outcome(False, started.data.decode(), element(started, "Code"))
        upload = f"{self.path}?uploadId={element(started, 'UploadId')}"
        etag = site.key.must("PUT", f"{upload}&partNumber=1", data).headers["ETag"]
        part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
        return site.s3("POST", upload, f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>")


def _record_write(episode: Episode, path: str, acl: str | None) -> None:
    episode.model.end_acls(path)
    if acl == PUBLIC:
        episode.model.acls.add(path)
    elif acl == PRIVATE:
        episode.model.upload_as_private(path)
        episode.allow_end_of_share(path)


@dataclass(frozen=True)
class CopyObject(Action):
    source: str
    target: str
    acl: str | None

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for source, target, acl in product(sorted(episode.model.files), episode.file_targets(), _CANNED_ACLS):
            if source != target:
                yield cls(source, target, acl)

    def apply(self, episode: Episode) -> None:
        outcome = episode.site.s3("PUT", self.target, headers=_headers(self.acl) | {"x-amz-copy-source": self.source})
        if not outcome.expect(self.acl != PUBLIC or episode.model.accepts_acl(self.target)):
            raise NoEffect
        _record_write(episode, self.target, self.acl)


@dataclass(frozen=True)
class PutAcl(Action):
    weight = 3
    path: str
    acl: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for acl in (PRIVATE, PUBLIC):
            yield from (cls(bucket, acl, f"{acl}-bucket") for bucket in episode.model.buckets)
            yield from (cls(file, acl, f"{acl}-object") for file in sorted(episode.model.files))

    def apply(self, episode: Episode) -> None:
        outcome = episode.site.s3("PUT", f"{self.path}?acl", headers=_headers(self.acl))
        _record_acl(episode, self.path, outcome, is_public=self.acl == PUBLIC)


@dataclass(frozen=True)
class WriteBackAcl(Action):
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        yield from (cls(bucket, "bucket") for bucket in episode.model.buckets)
        yield from (cls(file, "object") for file in sorted(episode.model.files))

    def apply(self, episode: Episode) -> None:
        acl = episode.site.s3("GET", f"{self.path}?acl")
        acl.expect()
        _copy_acl(episode, self.path, self.path, acl)


@dataclass(frozen=True)
class CopyWithAcl(Action):
    """The requests of ``s3cmd cp`` and ``s3cmd mv``, which give the copy the ACL that the source reports."""

    weight = 2
    source: str
    target: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for source, target, via in product(sorted(episode.model.files), episode.file_targets(), ("cp", "mv")):
            if source != target:
                yield cls(source, target, via)

    def apply(self, episode: Episode) -> None:
        site = episode.site
        acl = site.s3("GET", f"{self.source}?acl")
        acl.expect()
        site.s3("PUT", self.target, headers={"x-amz-copy-source": self.source}).expect()
        episode.model.end_acls(self.target)
        _copy_acl(episode, self.source, self.target, acl)
        if self.via == "mv":
            delete_object(episode, self.source)
