"""The table of data formats: which format added each feature (docs/design/versions.md).

Compare these numbers with the cluster's *active* format, never with the newest one that this release supports.
"""

from typing import Final


class Since:
    """The first data format with each feature that code has to check for. Commands and their fields declare their own
    formats (``server.state.commands``)."""

    S3_KEYS: Final = 2

    DROP_STALE_TIMES: Final = 3  # an append or a metadata change removes outdated timestamps
    FORGETTING: Final = 3

    DELEGATIONS: Final = 4
    MINUTES: Final = 4  # the index from times to revisions
    PACKS: Final = 4
    PATCHES: Final = 4
    PLACEMENT: Final = 4
    REMOVALS: Final = 4  # the list of deletions across directories
    SET_CLOCK: Final = 4  # also clock steps in envelopes
    SHARES: Final = 4
    STANDBY: Final = 4

    AUTHORS: Final = 5
    BACKUP_REPORTS: Final = 5
    CORS: Final = 5
    ERASURE: Final = 5
    FAILED_PATHS: Final = 5  # a standby stores the paths that its replicators have skipped
    INHERIT_OWNER: Final = 5  # an overwritten file keeps its mode, owner and group
    INODE_LOCKS: Final = 5
    LIFECYCLE: Final = 5
    LIMIT_IGNORES_ENDED_LOCKS: Final = 5
    OBJECT_LOCK: Final = 5
    OWNERS: Final = 5  # the state records which token created an object, and checks token grants
    POLICIES: Final = 5  # bucket policies, and public shares without listing
    READ_HOLDS: Final = 5
    REVERT: Final = 5  # a transaction can restore a file
    SIGN_IN: Final = 5
    STEADY_TIME: Final = 5
    TIMELINES: Final = 5
    TOKEN_USE: Final = 5

    BOUNDED_STEPS: Final = 6  # pruning, expiry and ``SetClock`` do large work in several log entries
    BUCKETS: Final = 6  # only its own command changes a bucket's configuration
    DIRECTORY_TIMES: Final = 6  # the last change of a directory's names
    FILE_IDENTITY: Final = 6
    IMPORTED_VERSIONS: Final = 6  # with their original times, at any position in a history
    KEPT_VERSIONS: Final = 6  # also history policies, and quotas that count kept versions
    LINEAGE: Final = 6  # the creators of credentials; also dependent keys
    PAUSED_RULES: Final = 6
    PUBLIC_VERSIONS: Final = 6
    RULE_AUTHORS: Final = 6  # a lifecycle rule's deletions have the rule's author
    TRUNCATION_ENDS_WITH_CONTENT: Final = 6  # a deleted content loses its row in ``content_truncated``
    VERSION_IDS: Final = 6

    KEY_ROTATION: Final = 7  # a new secret for an ordinary key, which keeps its service accounts
    POLICY_RULES: Final = 7  # access policies that deny, or that depend on the user's name; grants with a wildcard
    STANDBY_PROTECTS_TAGS: Final = 7  # those of noncurrent versions; before, only access control did
    LOCKS_AT_DIRECTORY: Final = 7  # a locked version at the path of a directory with object lock prevents its deletion

    EXPENDABLE_HISTORY: Final = 8  # the bucket setting, whose key is ordinary metadata in earlier formats
    KEY_COMMANDS: Final = 8  # one command for each S3 operation on a key, including its implicit directories
    RECORDED_ID_CHANGES: Final = 8  # backups and standbys learn of a kept version's new ID

    HOLDS_OF_PATHS: Final = 9  # a read hold keeps one file or directory, not the whole tree
    READ_WINDOW: Final = 9  # lifecycle rules and expendable history respect it too
    DIRECTORY_OWNERSHIP: Final = 9  # the commands for S3 keys preserve a directory's mode and owner
    PRUNING_NOTICES: Final = 9  # a record of the buckets whose history was pruned for space
    NAME_ENDS: Final = 9  # searches of a path's history skip, and no longer count, what cannot affect them
    LOCK_GAPS: Final = 9  # a locked version that became current again records when it was not

    ENDING_PUBLIC_ACCESS: Final = 10  # shares end with their bucket, and public flags with a move or deletion
    PATHS_OF_REMOVED_TREES: Final = 10  # pruning finds more files to be outside of a held directory
    INDEPENDENT_SHARES: Final = 10  # a new policy, or a private write, does not concern the shares of other paths

    LONG_VERSION_IDS: Final = 11  # an imported ID can have any length that S3 allows
    LINKS_END_WITH_TOKEN: Final = 11  # when it is revoked or disabled
    SHARES_END_WITH_ENTRY: Final = 11  # when their file or directory is deleted or moved away
    DENIED_READS: Final = 11  # every member enforces a bucket policy's ``Deny`` of reads
    SUBTREE_CHANGES: Final = 11  # each directory records the revision of the last change below it
    LASTING_CHANGES: Final = 11  # a record of the changes that an undo cannot reverse
    NAME_OWNERSHIP: Final = 11  # a directory that is moved or restored records since when its owner has had the name
    REPLACED_TREES: Final = 11  # a directory that is replaced with its entries is in the list of deletions
    RESTORES_KEEP_SETTINGS: Final = 11  # a restored directory takes over quotas, lifecycle rules and the creation time
    INTERRUPTIONS: Final = 11  # a lag report has the reason why its replicator keeps failing
    INTERMEDIATE_SAVES: Final = 11  # pruning counts the saves of a mount's open file apart from other versions
    UNIQUE_SNAPSHOTS: Final = 11  # creating a snapshot again is an error, and never shortens it
    CHECKSUMS_OF_CONTENT: Final = 11  # metadata that is written back does not give other content an S3 checksum
    RESTORED_POSITIONS: Final = 11  # a withheld version whose position was taken returns beneath it
    KEPT_REINSTATEMENTS: Final = 11  # the kept row of a reinstated version covers no gap, and shares no position
    ENDED_POLICIES: Final = 11  # the policy of a deleted bucket does not override the root's for later versions
    MOVED_METADATA: Final = 11  # the ID of a version that an import has moved names it with its last metadata
