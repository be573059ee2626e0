"""The operations on a bucket's lifecycle configuration, which is the list of lifecycle rules of its directory."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from raftfs import errors
from raftfs.common.http import Response
from raftfs.common.thread_pool import to_thread
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.protocol import lifecycle
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models.lifecycle import LifecycleRule


async def get_lifecycle(call: S3Call) -> Response:
    if not (rules := await _load_rules(call)):
        raise S3Error("NoSuchLifecycleConfiguration", BucketName=call.bucket)
    content = {"Rule": [lifecycle.rule_to_xml(rule, call.settings.lifecycle_day_s) for rule in rules]}
    return xml_response("LifecycleConfiguration", content, headers=lifecycle.minimum_size_header(rules))


async def put_lifecycle(call: S3Call) -> Response:
    document, stored = await call.read_xml_body("LifecycleConfiguration"), await _load_rules(call)
    rules = await to_thread(lifecycle.parse_rules, document, stored, call.settings.lifecycle_day_s)
    rules = lifecycle.with_minimum_size(rules, call.request.header(lifecycle.MINIMUM_SIZE_HEADER))
    await _store_rules(call, rules)
    return Response(headers=lifecycle.minimum_size_header(rules))


async def delete_lifecycle(call: S3Call) -> Response:
    await call.require_bucket()
    await _store_rules(call, [])
    await _reject_remaining_rules(call)
    return Response(status=204)


async def _reject_remaining_rules(call: S3Call) -> None:
    """Raise S3Error if a subdirectory has enabled rules. The client cannot see them, and expects nothing to expire."""
    for directory in await call.gateway_store.admin.lifecycle.list():
        is_below = directory.path.startswith(f"{call.bucket_path}/")
        if is_below and any(rule.enabled for rule in directory.rules):
            raise S3Error(
                "InvalidBucketState",
                f"The bucket's own rules were deleted, but those of {directory.path} still delete objects. See "
                "`raftfs lifecycle list`, and remove them with `raftfs lifecycle delete`",
            )


async def _load_rules(call: S3Call) -> list[LifecycleRule]:
    await call.require_bucket()
    with _translate_missing_bucket(call):
        return (await call.for_lookups().store.admin.lifecycle.show(call.bucket_path)).rules


async def _store_rules(call: S3Call, rules: Sequence[LifecycleRule]) -> None:
    with _translate_missing_bucket(call):
        await call.store.admin.lifecycle.set(call.bucket_path, rules)


@contextmanager
def _translate_missing_bucket(call: S3Call) -> Iterator[None]:
    try:
        yield
    except errors.NotFound, errors.NotADirectory:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
