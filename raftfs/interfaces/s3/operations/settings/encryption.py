"""Server-side encryption. raftfs encrypts nothing, but an operator can declare that all its storage is encrypted.

Every bucket and object then has ``AES256``, as on AWS, where that cannot be turned off either. Nothing is stored with
them, so a copy of the data on other disks claims no encryption.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from raftfs.common.http import Response
from raftfs.interfaces.s3.bucket_settings import AES256, ENCRYPTION_HEADER
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error
from raftfs.interfaces.s3.protocol.request import DEFAULT_HEADER_VALUES

_ROOT: Final = "ServerSideEncryptionConfiguration"
_DEFAULT: Final = "ApplyServerSideEncryptionByDefault"


async def run_if_provided(call: S3Call, handle: Callable[[], Awaitable[Response]]) -> Response:
    """Handle a routed request, unless it asks for encryption that the cluster does not have."""
    algorithm = call.request.header(ENCRYPTION_HEADER).strip()
    if algorithm.lower() in DEFAULT_HEADER_VALUES:
        return await handle()
    await _require_provided(call, ENCRYPTION_HEADER, algorithm)
    response = await handle()
    response.headers[ENCRYPTION_HEADER] = AES256
    return response


async def get_configuration(call: S3Call) -> Response:
    await call.require_bucket()
    if not await _is_declared(call):
        raise S3Error("ServerSideEncryptionConfigurationNotFoundError", BucketName=call.bucket)
    return xml_response(_ROOT, {"Rule": {_DEFAULT: {"SSEAlgorithm": AES256}, "BucketKeyEnabled": False}})


async def put_configuration(call: S3Call) -> Response:
    """Accept what every bucket has anyway. A rule's other elements concern only KMS and customer keys."""
    document = await call.read_xml_body(_ROOT)
    await call.require_bucket()
    defaults = [default for rule in document.find_all("Rule") for default in rule.find_all(_DEFAULT)]
    if not defaults:
        raise S3Error("MalformedXML", f"The configuration needs a Rule with {_DEFAULT}")
    (default,) = defaults
    if default.stripped_text("KMSMasterKeyID"):
        raise not_implemented_error("KMSMasterKeyID")
    await _require_provided(call, "SSEAlgorithm", default.required_text("SSEAlgorithm").strip())
    return Response()


async def _require_provided(call: S3Call, name: str, algorithm: str) -> None:
    if algorithm != AES256:
        raise not_implemented_error(f"{name} with another value than {AES256}")
    if not await _is_declared(call):
        raise S3Error(
            "NotImplemented",
            f"{name} asks for {AES256}, but raftfs does not encrypt data itself. If the disks of all nodes are "
            "encrypted, an administrator can declare that with `raftfs cluster settings encrypted_storage=1`",
        )


async def _is_declared(call: S3Call) -> bool:
    return bool((await call.bucket_cache.cluster_settings()).encrypted_storage)
