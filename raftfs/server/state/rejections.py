"""Command validation: a check raises ``Rejected`` before any write, and the state machine turns it into a result."""

from collections.abc import Mapping

from raftfs.common import paths
from raftfs.errors import InvalidPath
from raftfs.server.state.commands import Code, UploadState
from raftfs.server.state.rules import Rules


class Rejected(Exception):
    """A command is invalid or one of its preconditions does not hold; nothing was written. ``upload``: the current
    state of the upload that the command refers to."""

    def __init__(self, code: Code, detail: str, upload: UploadState | None = None) -> None:
        super().__init__(detail)
        self.code = code
        self.detail = detail
        self.upload = upload


def check_path(path: str, rules: Rules) -> None:
    """Reject a path that is not normalized."""
    if paths.is_simple(path, min(rules.path_bytes_max, rules.component_bytes_max)):
        return  # fast path
    try:
        normal = paths.normalize(
            path, path_bytes_max=rules.path_bytes_max, component_bytes_max=rules.component_bytes_max
        )
    except InvalidPath as error:
        raise Rejected(Code.INVALID, error.detail) from None
    if normal != path:
        raise Rejected(Code.INVALID, f"path {path!r} is not normalized; expected {normal!r}")


def check_range(name: str, value: int, low: int, high: int) -> None:
    if not low <= value <= high:
        raise Rejected(Code.INVALID, f"{name} is {value}, must be from {low} to {high}")


def check_metadata(metadata: Mapping[str, str | None], rules: Rules) -> None:
    if not metadata:
        return
    if len(metadata) > rules.metadata_keys_max:
        raise Rejected(
            Code.INVALID, f"metadata has {len(metadata)} keys, at most {rules.metadata_keys_max} are allowed"
        )
    text = "".join([*metadata, *filter(None, metadata.values())])
    size = len(text.encode())
    if size > rules.metadata_bytes_max:
        raise Rejected(Code.INVALID, f"metadata has {size} bytes, at most {rules.metadata_bytes_max} are allowed")
    if "" in metadata:
        raise Rejected(Code.INVALID, "metadata has an empty key")


def check_content_type(content_type: str, rules: Rules) -> None:
    size = len(content_type.encode())
    if size > rules.content_type_bytes_max:
        raise Rejected(
            Code.INVALID, f"content type has {size} bytes, at most {rules.content_type_bytes_max} are allowed"
        )
    if rules.control.search(content_type):
        raise Rejected(Code.INVALID, f"content type {content_type!r} contains a control character")
