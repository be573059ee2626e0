"""Support for servers of releases up to 0.6.0: how they report a missing feature, and what the client does instead.

Each entry names the releases that need it. To drop them, delete the entry, and the type checker finds its callers.
"""

from typing import Final

from raftfs.errors import (
    InvalidRequest,
    NoSuchRoute,
    UpgradeUnfinished,
)

# The errors after which a caller continues without a feature, and the releases that lack it. Newer nodes may raise
# them too, until they switch from that release's data format. InvalidRequest may also have another cause, so the
# caller's fallback must be a request in which that cause would recur.
NO_WHOAMI: Final = (NoSuchRoute,)  # every release has this route
NO_LOCKS: Final = (NoSuchRoute,)  # 0.1.0
NO_REPLICATION: Final = (NoSuchRoute,)  # up to 0.1.1
NO_BACKUP_REPORTS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.1.2
NO_BUCKET_POLICIES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_LIFECYCLE_RULES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_PERSONAL_KEYS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.1.2
NO_TIMELINES: Final = (UpgradeUnfinished,)  # up to 0.1.2
NO_BUCKET_ROUTES: Final = (UpgradeUnfinished,)  # up to 0.2.1
NO_CHANGE_LISTS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.2.1
NO_RANGE_EXPORT: Final = (NoSuchRoute,)  # up to 0.2.1
NO_SEALED_SECRETS: Final = (NoSuchRoute, UpgradeUnfinished)  # up to 0.2.1
NO_VERSION_EXPORT: Final = (UpgradeUnfinished,)  # up to 0.2.1
NO_COPY_TO_UPLOAD: Final = (InvalidRequest,)  # up to 0.3.0
OLD_FRONTEND: Final = (UpgradeUnfinished,)  # up to 0.2.1, in front of newer nodes
