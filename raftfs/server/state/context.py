"""What a handler knows about the command being applied, besides its fields.

Handlers and tables live as long as the database is open, so they keep nothing about the current command. They receive a
``CommandContext``, and pass it on.
"""

from msgspec import Struct, field

from raftfs.server.state.commands import Author, Envelope, Transaction
from raftfs.server.state.queries.events import Change
from raftfs.server.state.queries.path_history import UnchangedHistory
from raftfs.server.state.queries.version_lookup import FoundVersion
from raftfs.server.state.tables.authorship import LIFECYCLE


class Progress(Struct):
    """What one command has done so far. A command is one *step*, except for those of the package ``keys``."""

    revision_before_step: int
    """No read ever sees the revisions between this one and the step's last one."""
    changes: list[Change] = field(default_factory=list)
    """The changes of the current step, which become its event."""
    empty_directories: set[str] = field(default_factory=set)
    """The paths from which the current step has moved or removed a directory without files."""
    finished_steps: int = 0
    forgotten_end: int = 0
    """The last revision at which the command has removed a file and forgotten its version, so that nothing is kept."""

    # The work that the format's rules bound.
    copied_entries: int = 0
    """Files, directories and pieces."""
    scanned_names: int = 0
    """Names that were read to list directories at past revisions."""
    searched_directories: int = 0
    """Directories that were searched for the quotas that a restore keeps."""
    searched_rows: int = 0
    """History entries, locks and chunks that the current transaction or key has gone through."""

    # For the commands whose changes have several authors.
    operation_starts: list[tuple[int, int]] = field(default_factory=list)
    """``Transaction``: the revision and the number of ``changes`` before each operation."""
    is_initial_copy: bool = False
    """``Transaction``: whether it belongs to a replicator's initial copy."""
    rule_authors: list[Author] = field(default_factory=list)
    """``Expire``: the author of the rule behind each of the ``changes``."""
    purging_author: Author = LIFECYCLE
    """``Expire``: the author of its deletions of old versions."""

    def begin_next_step(self, revision: int) -> None:
        self.finished_steps += 1
        self.revision_before_step = revision
        self.changes = []
        self.empty_directories = set()
        self.operation_starts = []


class VersionSearch(Struct, frozen=True):
    """The result of looking up the versions of a path by their ``ids``, and the ``searched_rows`` that it counted."""

    history: UnchangedHistory
    ids: list[str]
    found: dict[str, FoundVersion]
    searched_rows: int


class CommandContext(Struct, frozen=True):
    """To apply a part of a command under other terms, pass a modified copy. All copies share one ``progress``."""

    envelope: Envelope
    token: int
    """The id of the caller's token, from the envelope."""
    progress: Progress
    transaction: Transaction | None = None
    """The transaction whose operations are being applied."""
    supplied_version_id: str = ""
    """For the current operation; see ``Transaction.version_ids``."""
    is_importing: bool = False
    """Whether a version with ``CommitFile.imported`` is being written."""
    are_quotas_waived: bool = False
    """For changes that another cluster has already accepted, and for files that no read ever sees."""
    version_search: VersionSearch | None = None
    """For the ``Forget`` that is a step of ``DeleteKeys``: the search of its path, since which nothing has changed."""

    @property
    def is_replicating(self) -> bool:
        """True during a replicator's transaction, whose files are exact copies."""
        return self.transaction is not None and self.transaction.marker is not None

    @property
    def is_restoring_backup(self) -> bool:
        return self.transaction is not None and self.transaction.marker is None and bool(self.transaction.authors)
