"""An asynchronous S3 client that runs boto3 in threads and translates its errors into raftfs errors."""

import asyncio
import base64
import hashlib
import logging
import os
import ssl
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from typing import Any, Final, Self
from urllib.parse import urlsplit

from raftfs import errors, limits

log = logging.getLogger(__name__)

SCHEME: Final = "s3://"
_CONDITION_ARGUMENTS: Final = ("IfMatch", "IfNoneMatch", "CopySourceIfMatch")
_THREADS: Final = limits.CLIENT_TRANSFERS_AT_ONCE_MAX
_UNSUPPORTED_CODES: Final = ("NotImplemented", "NotSupported", "UnsupportedHeader", "InvalidArgument", "InvalidRequest")
_TRANSIENT_CODES: Final = (
    "BadDigest",
    "ConditionalRequestConflict",
    "IncompleteBody",
    "OperationAborted",
    "RequestTimeout",
    "SlowDown",
)
_ENCRYPTED_OPERATIONS: Final = ("put_object", "copy_object", "create_multipart_upload")
_TIMEOUT_S: Final = 60.0
_TIMEOUT_S_MAX: Final = 900.0


class ProviderError(errors.RaftfsError):
    """An error from one S3 request, which may affect only one key. It is also an instance of the class ``kind``."""

    kind = errors.RaftfsError
    operation = provider_code = ""

    @property
    def is_too_large(self) -> bool:
        return self.provider_code in ("EntityTooLarge", "MaxMessageLengthExceeded")

    @property
    def is_from_copy_request(self) -> bool:
        return self.operation in ("copy_object", "upload_part_copy")

    @property
    def may_be_caused_by_headers(self) -> bool:
        is_rejected = self.kind in (errors.InvalidRequest, errors.Forbidden)  # tags need their own permission
        return is_rejected and not self.is_too_large and self.operation in ("put_object", "create_multipart_upload")


_PROVIDER_ERROR_CLASSES: Final[dict[type[errors.RaftfsError], type[ProviderError]]] = {
    kind: type(kind.__name__, (kind, ProviderError), {"kind": kind})
    for kind in (
        errors.Forbidden,
        errors.InvalidRequest,
        errors.NotFound,
        errors.PreconditionFailed,
        errors.Unavailable,
        errors.UploadNotFound,
    )
}


def provider_error(kind: type[errors.RaftfsError], text: str, operation: str = "", code: str = "") -> ProviderError:
    error = _PROVIDER_ERROR_CLASSES[kind](text)
    error.operation, error.provider_code = operation, code
    return error


class Bucket:
    """A client for a bucket, or for a prefix in it (``s3://NAME/PREFIX``). Use it as a context manager.

    ``ca``: a PEM file with the CA of the provider's certificate; see ``_trusted_ca_files`` for the default.
    ``encryption``: the server-side encryption to request, as "AES256", "aws:kms" or "aws:kms=KEY".
    ``timeout_s``: the initial read timeout, which doubles whenever it expires. ``options``: arguments for boto3's
    ``client``, such as ``endpoint_url``; everything else comes from boto3's usual configuration. Raises ConfigError.
    """

    def __init__(
        self,
        url: str,
        *,
        ca: str | None = None,
        encryption: str | None = None,
        timeout_s: float = _TIMEOUT_S,
        **options: Any,
    ) -> None:
        try:
            import boto3
            from botocore.exceptions import BotoCoreError
        except ImportError:
            raise errors.ConfigError("replication to a bucket requires boto3: pip install 'raftfs[s3]'") from None
        self.name, _, prefix = url[len(SCHEME) :].partition("/")
        if url[: len(SCHEME)].lower() != SCHEME or not self.name:
            raise errors.ConfigError(f"{url} has no bucket name: use s3://BUCKET or s3://BUCKET/PREFIX")
        self.prefix = f"{prefix.strip('/')}/" if prefix.strip("/") else ""
        self.url = f"{SCHEME}{self.name}/{self.prefix}".rstrip("/")
        self._timeout_s, self._reconnect_lock = timeout_s, threading.Lock()
        try:
            self._make_client = partial(boto3.session.Session().client, "s3", **options)
            self._ca_files = _trusted_ca_files(ca)  # the client uses the first
            self._client = self._connect()
        except (BotoCoreError, ValueError) as error:
            raise errors.ConfigError(f"{self.url}: {error}") from None
        address = urlsplit(self._client.meta.endpoint_url)
        self.endpoint = address.netloc.rpartition("@")[2] + address.path.rstrip("/")
        algorithm, _, key_id = (encryption or "").partition("=")
        self._encryption = {
            name: text for name, text in [("ServerSideEncryption", algorithm), ("SSEKMSKeyId", key_id)] if text
        }
        self.created_objects = 0
        self._needs_unquoted_etags = False
        self._threads = ThreadPoolExecutor(_THREADS, "bucket")
        self._in_flight: set[Future[Any]] = set()
        self._no_condition_ops: set[str] = set()  # operations whose conditions the provider rejects
        self._checks_copy_source: bool | None = None
        self._alters_backslashes: bool | None = None
        self._probe_lock = asyncio.Lock()

    def _connect(self) -> Any:
        from botocore.config import Config

        # Content-MD5 already protects the body, and many providers reject the newer checksums.
        config = Config(
            max_pool_connections=_THREADS,
            retries={"mode": "standard"},
            read_timeout=self._timeout_s,
            request_checksum_calculation="when_required",
            response_checksum_validation="when_required",
        )
        return self._make_client(config=config, verify=self._ca_files[0])

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)
        self._client.close()

    async def call(self, operation: str, **arguments: Any) -> Any:
        """Call a boto3 operation and return its response, with any ``Body`` read into bytes. Raises ConfigError or a
        ProviderError: NotFound, PreconditionFailed, Forbidden, InvalidRequest, or Unavailable (transient)."""
        if operation in _ENCRYPTED_OPERATIONS:
            arguments |= self._encryption
        response = await self._run_in_thread(operation, partial(self._call_blocking, operation, arguments))
        self.created_objects += "IfNoneMatch" in arguments
        return response

    async def head(self, key: str) -> dict[str, Any] | None:
        try:
            return dict(await self.call("head_object", Key=key))
        except errors.NotFound:
            return None

    async def list_key_pages(self, prefix: str) -> AsyncIterator[list[str]]:
        cursor: dict[str, str] = {}
        while True:
            page = await self.call("list_objects_v2", Prefix=prefix, **cursor)
            yield [one["Key"] for one in page.get("Contents", ())]
            if not page.get("IsTruncated"):
                return
            cursor = {"ContinuationToken": page["NextContinuationToken"]}

    async def download(self, key: str, lengths: Iterable[int]) -> AsyncGenerator[bytes]:
        """Yield an object's bytes in pieces of the given lengths. Pieces are shorter if the object ends early."""
        response = await self._run_in_thread("get_object", lambda: self._client.get_object(Bucket=self.name, Key=key))
        body = response["Body"]

        def read(length: int) -> bytes:
            data = b""
            while len(data) < length and (more := body.read(length - len(data))):
                data += more
            return data

        with closing(body):
            for length in lengths:
                yield await self._run_in_thread("get_object", partial(read, length))

    async def enforces_copy_precondition(self, name: str) -> bool:
        """Return True if the provider rejects a copy whose source has changed. Some silently ignore the condition, so
        this is probed once, in a never-completed upload that copies ``name``, an existing object below the prefix."""
        async with self._probe_lock:
            if self._checks_copy_source is None:
                self._checks_copy_source = await self._probe_copy_precondition(self.prefix + name)
                if not self._checks_copy_source:
                    log.info("%s does not enforce conditional copies: small files are uploaded again instead", self.url)
        return self._checks_copy_source and not self._no_condition_ops

    async def _probe_copy_precondition(self, source: str) -> bool:
        upload, is_enforced = {"Key": f"{source}.probe"}, False
        copy = {"CopySource": {"Bucket": self.name, "Key": source}, "CopySourceIfMatch": f'"{"0" * 32}"'}
        try:
            upload["UploadId"] = (await self.call("create_multipart_upload", **upload))["UploadId"]
            await self.call("upload_part_copy", PartNumber=1, **upload, **copy)
        except ProviderError as error:
            is_enforced = isinstance(error, errors.PreconditionFailed)
        if "UploadId" in upload:
            with suppress(ProviderError):
                await self.call("abort_multipart_upload", **upload)
        return is_enforced

    async def would_alter_key(self, key: str, name: str) -> bool:
        """Return True if the provider would store ``key`` under another name, as some turn backslashes into slashes.
        ``name`` is an existing object below the prefix, which is used to probe for this."""
        if "\\" in key and self._alters_backslashes is None:
            try:
                self._alters_backslashes = await self.head(f"{self.prefix}\\{name}") is not None
            except errors.InvalidRequest, errors.Forbidden:
                self._alters_backslashes = False
        return "\\" in key and bool(self._alters_backslashes)

    async def wait_for_abandoned_requests(self) -> None:
        """Wait for the requests of cancelled tasks, which could otherwise overwrite later writes."""
        if running := [asyncio.wrap_future(one) for one in self._in_flight.copy()]:
            await asyncio.gather(*running, return_exceptions=True)

    async def _run_in_thread[T](self, operation: str, request: Callable[[], T]) -> T:
        future = self._threads.submit(self._run_translating_errors, operation, request)
        self._in_flight.add(future)
        future.add_done_callback(self._in_flight.discard)
        return await asyncio.wrap_future(future)

    def _call_blocking(self, operation: str, arguments: dict[str, Any]) -> Any:
        from botocore.exceptions import ClientError

        def send(given: dict[str, Any]) -> Any:
            response = getattr(self._client, operation)(Bucket=self.name, **given)
            return {**response, "Body": response["Body"].read()} if "Body" in response else response

        if "Body" in arguments:  # buckets with object lock require Content-MD5
            md5 = hashlib.md5(arguments["Body"], usedforsecurity=False)
            arguments = {**arguments, "ContentMD5": base64.b64encode(md5.digest()).decode()}
        stripped = {name: value for name, value in arguments.items() if name not in _CONDITION_ARGUMENTS}
        if len(stripped) == len(arguments) or operation == "copy_object":  # only its condition protects such a copy
            return send(arguments)
        if operation in self._no_condition_ops:
            return send(stripped)
        unquoted = arguments
        if "IfMatch" in arguments:
            unquoted = arguments | {"IfMatch": arguments["IfMatch"].strip('"')}
        try:
            return send(unquoted if self._needs_unquoted_etags else arguments)
        except ClientError as error:
            status, code = _status_and_code(error)
            may_be_caused_by_quotes = status == 412 and unquoted != arguments and not self._needs_unquoted_etags
            if status != 501 and code not in _UNSUPPORTED_CODES and not may_be_caused_by_quotes:
                raise
        if may_be_caused_by_quotes:  # Ceph compares the header literally with an ETag that has none
            response = send(unquoted)
            self._needs_unquoted_etags = True
        else:
            response = send(stripped)
            self.stop_sending_conditions(operation)
        return response

    def stop_sending_conditions(self, operation: str) -> None:
        if not self._no_condition_ops:
            log.warning(
                "%s does not support conditional writes: only the lease prevents two replicators from writing "
                "concurrently",
                self.url,
            )
        self._no_condition_ops.add(operation)

    def _run_translating_errors[T](self, operation: str, request: Callable[[], T]) -> T:
        from botocore import exceptions
        from botocore.parsers import ResponseParserError

        timeout_s = self._timeout_s
        try:
            return self._run_trying_each_ca_file(request)
        except exceptions.ClientError as error:
            raise _translate_error(*_status_and_code(error), f"{self.url}: {error}", operation) from None
        except (exceptions.NoCredentialsError, exceptions.PartialCredentialsError) as error:
            advice = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
            raise errors.ConfigError(f"{self.url}: {error}; {advice}") from None
        except exceptions.ParamValidationError as error:
            raise errors.ConfigError(f"{self.url}: {error}") from None
        except (exceptions.BotoCoreError, ResponseParserError) as error:
            if isinstance(error, exceptions.ReadTimeoutError):
                self._extend_timeout(timeout_s)
            advice = "; pass its CA certificate with --to-ca" if _is_untrusted(error) else ""
            raise provider_error(errors.Unavailable, f"{self.url}: {error}{advice}", operation) from None

    def _run_trying_each_ca_file[T](self, request: Callable[[], T]) -> T:
        """boto3 takes only one file of CAs, so switch to the other if the provider's certificate is not trusted."""
        from botocore.exceptions import SSLError

        client = self._client
        try:
            return request()
        except SSLError as error:
            if len(self._ca_files) == 1 or not _is_untrusted(error):
                raise
        with self._reconnect_lock:
            if self._client is client:  # otherwise another thread has switched
                self._ca_files.reverse()
                self._client = self._connect()
        return request()

    def _extend_timeout(self, expired_s: float) -> None:
        """Double the socket timeout after it has expired. Progress normally resets the timer, but no progress is
        visible while buffers drain into a slow network link, or while the provider copies an object."""
        with self._reconnect_lock:
            if self._timeout_s == expired_s < _TIMEOUT_S_MAX:
                self._timeout_s *= 2
                self._client = self._connect()


def _trusted_ca_files(ca: str | None) -> list[str | None]:
    """Return the files whose CAs are trusted. None stands for boto3's choice. Unless the user has configured that, it
    is a list that comes with boto3, and the system's CAs are trusted too, as for all other connections."""
    import botocore.session

    is_configured = botocore.session.Session().get_config_variable("ca_bundle") or os.environ.get("REQUESTS_CA_BUNDLE")
    system_file = ssl.get_default_verify_paths().cafile
    if ca is not None or is_configured or system_file is None:
        return [ca]
    return [system_file, None]


def _is_untrusted(error: Exception) -> bool:
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, ssl.SSLCertVerificationError):
        cause = cause.__context__
    return cause is not None


def _status_and_code(error: Any) -> tuple[int, str]:
    return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"].get("Code", "")


def _translate_error(status: int, code: str, text: str, operation: str) -> errors.RaftfsError:
    if code == "NoSuchBucket":
        return errors.ConfigError(f"{text}; create the bucket first")
    kind: type[errors.RaftfsError]
    if code == "NoSuchUpload":
        kind = errors.UploadNotFound
    elif status == 412:
        kind = errors.PreconditionFailed
    elif (status >= 500 and status != 501) or status in (200, 408, 429) or code in _TRANSIENT_CODES:
        kind = errors.Unavailable  # a copy that fails after its response has started reports status 200
    else:
        kind = {401: errors.Forbidden, 403: errors.Forbidden, 404: errors.NotFound}.get(status, errors.InvalidRequest)
    return provider_error(kind, text, operation, "EntityTooLarge" if status == 413 else code)
