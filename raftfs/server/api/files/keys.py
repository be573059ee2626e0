"""Routes that delete S3 keys, and put those that end with a slash."""

from raftfs import errors
from raftfs.common.http import Request, Response, json_response
from raftfs.common.http.request import AuditedItem
from raftfs.common.paths import normalize
from raftfs.common.protocol.attribute_checks import check_metadata
from raftfs.models import keys as shapes
from raftfs.server.api.files.writing import ENTRY_UPDATED, entry_response
from raftfs.server.api.protocol.bucket_headers import bucket_headers
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.conditions import to_object_condition
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.key_deletion import KeyDeletions, KeyOutcome
from raftfs.server.service.proposals import request_fingerprint
from raftfs.server.state.commands import DeleteKeys, KeyDeletion, PutDirectoryKey


class KeyRoutes(RouteGroup):
    @json_write_endpoint(
        "POST /v1/delete-keys",
        "Delete S3 keys or versions in one commit, with the directories that they leave empty.",
        text="Each key is authorized by itself, and has its own result. If a request has only one key and that is "
        "denied, the request is denied. A missing key is no error, and gets a delete marker in a bucket with "
        "versioning. Directories with metadata or settings stay.",
        body=shapes.DeleteKeysRequest,
        responses={200: ResponseSpec("The result for each key.", shapes.DeletedKeys)},
    )
    async def delete_keys(self, request: Request, write: WriteOptions, body: shapes.DeleteKeysRequest) -> Response:
        service = self.service
        command = command_from(DeleteKeys, body, keys=[_parse_key(key) for key in body.keys])
        deletions = KeyDeletions(service.proposer, service.bucket_cache, service.list_thread)
        outcomes = await deletions.delete(command, write)
        if len(command.keys) == 1 and isinstance(denial := outcomes[0].error, errors.Forbidden):
            raise denial
        request.audited_items = [
            AuditedItem(key.path, outcome.error, outcome.revision)
            for key, outcome in zip(command.keys, outcomes, strict=False)
        ]
        headers = {}
        if outcomes[0].error is None:  # a stamp would reveal the bucket to a caller without access
            headers = bucket_headers(service.bucket_cache, command.keys[0].path)
        return json_response({"results": [_outcome_json(one) for one in outcomes]}, headers=headers)

    @json_write_endpoint(
        "POST /v1/directory-keys",
        "Store an S3 key that ends with a slash as a directory with metadata.",
        text="Creates missing parent directories, but never the bucket.",
        body=shapes.DirectoryKeyRequest,
        responses={200: ENTRY_UPDATED},
        raises=(
            errors.NotFound,
            errors.BucketNotFound,
            errors.AlreadyExists,
            errors.NotADirectory,
            errors.PreconditionFailed,
        ),
    )
    async def put_directory_key(
        self, request: Request, write: WriteOptions, body: shapes.DirectoryKeyRequest
    ) -> Response:
        check_metadata(body.metadata)
        condition = to_object_condition(body.condition)
        command = command_from(PutDirectoryKey, body, path=normalize(body.path), condition=condition)
        result = await self.service.proposer.propose(
            command, timeout_s=write.timeout_s, key=write.key, request_hash=request_fingerprint(command)
        )
        response = entry_response(result)
        response.headers.update(bucket_headers(self.service.bucket_cache, command.path))
        return response


def _parse_key(key: shapes.KeyToDelete) -> KeyDeletion:
    return KeyDeletion(
        path=normalize(key.path),
        is_directory=bool(key.is_directory),
        version_id=key.version_id,
        condition=to_object_condition(key.condition),
        recursive=bool(key.recursive) and key.version_id is None,
    )


def _outcome_json(outcome: KeyOutcome) -> dict[str, object]:
    fields: dict[str, object] = {}
    if outcome.version_id:
        fields |= {"version_id": outcome.version_id, "is_delete_marker": outcome.is_delete_marker}
    if outcome.error is not None:
        fields |= {"error": outcome.error.code, "detail": outcome.error.detail}
    return fields
