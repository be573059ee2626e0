"""The records of lifecycle rules that commands carry and the state stores."""

from raftfs.server.state.standby_markers import _ReplicationRecord


class LifecycleRule(_ReplicationRecord, frozen=True):
    """One rule. ``raftfs.models.lifecycle.LifecycleRule`` describes the fields."""

    id: str
    enabled: bool = True
    prefix: str = ""
    larger_than: int | None = None
    smaller_than: int | None = None
    tags: dict[str, str] = {}
    expire_s: int | None = None
    expire_at_ms: int | None = None
    noncurrent_s: int | None = None
    noncurrent_keep: int = 0
    expire_delete_markers: bool | None = None
    abort_uploads_s: int | None = None
    s3_form: str = ""


class PassTotals(_ReplicationRecord, frozen=True):
    """The totals of a pass: the files and versions that it deleted, and those that object lock retained."""

    files: int = 0
    file_bytes: int = 0
    versions: int = 0
    version_bytes: int = 0
    locked: int = 0


class Lifecycle(_ReplicationRecord, frozen=True):
    """The rules of a directory.

    - ``version``: unique to this setting of the rules, which happened at ``set_ms``.
    - ``dated_after``: the times of later revisions are known, so moves and restores in them restart a file's age.
    - ``due_ms``, ``late_ms``: when the next pass should start, and when it counts as overdue.
    - ``passed_ms``, ``totals``: the end and the result of the last pass with these rules.
    - ``is_paused``: the passes delete nothing.
    """

    path: str
    version: int
    rules: list[LifecycleRule]
    dated_after: int
    set_ms: int
    due_ms: int = 0
    late_ms: int = 0
    passed_ms: int | None = None
    totals: PassTotals | None = None
    is_paused: bool = False
