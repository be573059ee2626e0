"""The expected effects of the commands for S3 keys, in buckets without versioning."""

from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code
from tests.server.state.reference_model.entries import Expected, ModelRejection, Names, split
from tests.server.state.reference_model.lifecycle import in_effect, is_disposable
lazy from tests.server.state.reference_model.namespace import Model


def require_bucket(model: Model, names: Names) -> None:
    if len(names) < 2:
        raise ModelRejection(Code.INVALID)
    if names[:1] not in model.tree or not model.tree[names[:1]].is_directory:
        raise ModelRejection(Code.BUCKET_NOT_FOUND)


def put_directory_key(model: Model, command: c.PutDirectoryKey) -> Expected:
    require_bucket(model, split(command.path))
    directory = model.make_directory(c.MakeDirectory(command.path, parents=True, exist_ok=not command.if_absent)).node
    assert directory is not None
    return model.set_metadata(c.SetMetadata(command.path, dict.fromkeys(dict(directory.metadata)) | command.metadata))


def delete_keys(model: Model, command: c.DeleteKeys) -> Expected:
    done = []
    for key in command.keys:
        try:
            _delete_key(model, key)
            done.append(Expected(Code.OK, 0))
        except ModelRejection as rejection:
            done.append(Expected(rejection.code, 0))
    return Expected(Code.OK, model.revision, done=tuple(done))


def _delete_key(model: Model, key: c.KeyDeletion) -> None:
    names = split(key.path)
    require_bucket(model, names)
    node = model.tree.get(names)
    if node is None or node.is_directory != key.is_directory:
        return
    has_quota = model.quotas.get(node.identity, (None, None)) != (None, None)
    has_entries = any(path[:-1] == names for path in model.tree)
    if has_entries or (node.metadata and (has_quota or in_effect(model, names))):
        model.set_metadata(c.SetMetadata(key.path, dict.fromkeys(dict(node.metadata))))
        return
    if has_quota and not key.may_lift_quota:
        raise ModelRejection(Code.FORBIDDEN)
    model.remove(c.Remove(key.path))
    while is_disposable(model, names := names[:-1]):
        model.remove(c.Remove("/" + "/".join(names)))
