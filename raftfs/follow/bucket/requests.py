"""Requests to a bucket, by boto3 in threads, with the errors of raftfs."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, Self

from raftfs import errors, limits

log = logging.getLogger(__name__)

SCHEME: Final = "s3://"
_CONDITIONS: Final = ("IfMatch", "IfNoneMatch", "CopySourceIfMatch")
_THREADS: Final = limits.CLIENT_TRANSFERS_AT_ONCE_MAX


class Bucket:
    """A bucket, or the keys below a prefix in it: ``s3://NAME/PREFIX``. Use it in ``with``.

    ``ca``: a PEM file with the authority of the provider's certificate. ``options``: arguments of boto3's ``client``,
    such as ``endpoint_url``; all others are taken from where boto3 finds them. Raises ConfigError.
    """

    def __init__(self, url: str, *, ca: str | None = None, **options: Any) -> None:
        try:
            import boto3
            from botocore.config import Config
            from botocore.exceptions import BotoCoreError
        except ImportError:
            raise errors.ConfigError("a bucket as the target needs boto3: pip install 'raftfs[s3]'") from None
        self.name, _, prefix = url[len(SCHEME) :].partition("/")
        if url[: len(SCHEME)].lower() != SCHEME or not self.name:
            raise errors.ConfigError(f"{url} names no bucket: write s3://BUCKET or s3://BUCKET/PREFIX")
        self.prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self.url = f"{SCHEME}{self.name}/{self.prefix}".rstrip("/")
        # Content-MD5 protects the bytes; many providers refuse the newer checksums.
        config = Config(
            max_pool_connections=_THREADS, retries={"mode": "standard"},
            request_checksum_calculation="when_required", response_checksum_validation="when_required",
        )  # fmt: skip
        try:
            self._client = boto3.session.Session().client("s3", verify=ca, config=config, **options)
        except (BotoCoreError, ValueError) as error:
            raise errors.ConfigError(f"{self.url}: {error}") from None
        self._threads = ThreadPoolExecutor(_THREADS, "bucket")
        self._knows_conditions = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._client.close()

    async def call(self, operation: str, **arguments: Any) -> Any:
        """Return the answer to an operation of boto3, with the bytes of a ``Body``. Raises NotFound for a missing key,
        PreconditionFailed, Forbidden, ConfigError, InvalidRequest, and Unavailable for all that may pass."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._call, operation, arguments)

    async def head(self, key: str) -> dict[str, Any] | None:
        """Return the attributes of an object; None if there is none."""
        try:
            return dict(await self.call("head_object", Key=key))
        except errors.NotFound:
            return None

    async def keys(self, prefix: str) -> AsyncIterator[list[str]]:
        """Yield the keys that begin with a prefix, page by page."""
        place: dict[str, str] = {}
        while True:
            page = await self.call("list_objects_v2", Prefix=prefix, **place)
            yield [one["Key"] for one in page.get("Contents", ())]
            if not page.get("IsTruncated"):
                return
            place = {"ContinuationToken": page["NextContinuationToken"]}

    def _call(self, operation: str, arguments: dict[str, Any]) -> Any:
        from botocore import exceptions

        plain = {name: value for name, value in arguments.items() if name not in _CONDITIONS}
        try:
            answer = getattr(self._client, operation)(
                Bucket=self.name, **arguments if self._knows_conditions else plain
            )
            return {**answer, "Body": answer["Body"].read()} if "Body" in answer else answer
        except exceptions.ClientError as error:
            status = error.response["ResponseMetadata"]["HTTPStatusCode"]
            if status == 501 and plain != arguments:
                log.warning("%s knows no conditional writes: only the lease keeps two replicators apart", self.url)
                self._knows_conditions = False
                return self._call(operation, plain)
            raise _translate(status, error.response["Error"].get("Code", ""), f"{self.url}: {error}") from None
        except (exceptions.NoCredentialsError, exceptions.PartialCredentialsError) as error:
            advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
            raise errors.ConfigError(f"{self.url}: {error}; {advice}") from None
        except exceptions.ParamValidationError as error:
            raise errors.ConfigError(f"{self.url}: {error}") from None
        except exceptions.BotoCoreError as error:
            raise errors.Unavailable(f"{self.url}: {error}") from None


def _translate(status: int, code: str, text: str) -> errors.RaftfsError:
    if code == "NoSuchBucket":
        return errors.ConfigError(f"{text}; create the bucket first")
    if code == "NoSuchUpload":
        return errors.UploadNotFound(text)
    if status == 412 or code == "ConditionalRequestConflict":
        return errors.PreconditionFailed(text)
    if (status >= 500 and status != 501) or status in (408, 429) or code in ("RequestTimeout", "BadDigest"):
        return errors.Unavailable(text)
    return {401: errors.Forbidden, 403: errors.Forbidden, 404: errors.NotFound}.get(status, errors.InvalidRequest)(text)
