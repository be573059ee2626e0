"""The ways in which a cluster can differ from the model."""

from enum import StrEnum


class Kind(StrEnum):
    EXPOSED = "exposed"
    EXPOSED_BY_LINK = "exposed by a link"
    EXPOSED_BY_TOKEN = "exposed by a token"
    PAST_EXPOSED = "past exposed"
    WITHHELD = "withheld"
    PAST_WITHHELD = "past withheld"
    SETTINGS_REVEALED = "settings revealed"
    REJECTED = "rejected"
    ACCEPTED = "accepted"
    SERVER_ERROR = "server error"
    WRONG_ACL = "wrong ACL"
    WRONG_POLICY = "wrong policy"
    WRONG_STAT = "wrong stat"
    WRONG_FIND = "wrong find"
    WRONG_BUCKET_SHOW = "wrong bucket show"
    WRONG_SHARE_DELETE = "wrong share delete"
    SILENT_ACTIVATION = "silent activation"
    SILENT_REMAINDER = "silent remainder"
    """A request to end access has left some, and does not say so."""


class Difference(Exception):
    def __init__(self, kind: Kind, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind
