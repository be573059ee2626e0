"""The limits that users can encounter, with their values from the source."""

from typing import Any

from docs.references.markdown import join, table
from raftfs import limits
from raftfs.server.api.access import passwords
from raftfs.server.api.files import uploads
from raftfs.server.state import rules

_VALUES = vars(passwords) | vars(uploads) | vars(rules) | vars(limits)
BYTE_UNITS = ((1024**4, "TiB"), (1024**3, "GiB"), (1024**2, "MiB"), (1024, "KiB"))

SECTIONS = {
    "Files": {
        "FILE_BYTES_MAX": "File size",
        "PATH_BYTES_MAX": "Path length, in UTF-8",
        "COMPONENT_BYTES_MAX": "File name length, in UTF-8",
        "METADATA_BYTES_MAX": "Total size of a file's metadata",
        "METADATA_KEYS_MAX": "Metadata keys per file",
        "CONTENT_TYPE_BYTES_MAX": "Length of a content type",
        "APPEND_BYTES_MAX": "Size of one append",
        "COMPOSE_PARTS_MAX": "Parts of a composed file",
        "COMPOSE_WRITTEN_BYTES_MAX": "Data in small pieces, which composing a file must copy",
        "COPY_ENTRIES_MAX": "Files and directories in one server-side copy",
        "SCANNED_NAMES_MAX": "Current and past names in a directory tree that one request restores from a revision",
    },
    "Requests": {
        "TRANSACTION_OPERATIONS_MAX": "Operations in a transaction; also its conditions, or the paths that it reads",
        "TRANSACTION_BODY_BYTES_MAX": "JSON body of a transaction; the library uploads larger contents separately",
        "JSON_BODY_BYTES_MAX": "JSON body of other requests",
        "UPLOAD_CHECKED_BYTES_MAX": "Body of a tus request with `Upload-Checksum`",
        "PAGE_ENTRIES_MAX": "Entries per page of a listing",
        "GLOB_BYTES_MAX": "Length of a wildcard pattern",
        "IDEMPOTENCY_KEY_BYTES_MAX": "Length of an idempotency key",
        "REQUEST_DEADLINE_S_DEFAULT": "Server-side request timeout (default)",
        "REQUEST_DEADLINE_S_MAX": "Longest timeout that a request can ask for",
        "BODY_IDLE_S_MAX": "Time that an upload may send nothing",
        "RESPONSE_IDLE_S_MAX": "Time that a download may accept nothing",
        "UPSTREAM_SILENCE_S_MAX": "Time that a download through a frontend waits for an unresponsive node",
        "UPLOAD_EXPIRY_S_DEFAULT": "Lifetime of an unfinished upload that can be resumed (default)",
        "PRIVATE_UPLOAD_IDLE_S": "Time that other uploads outlive a client or gateway that died or is cut off",
        "MOUNT_UPLOAD_IDLE_S": "Time that the uploaded parts of an unsaved file outlive a dead or cut-off mount",
        "WRITTEN_FILE_IDLE_S": "Longest pause of an open file or stream; time that its parts outlive a killed program",
        "WRITE_BUFFERS_BYTES_MAX": "Memory for all open files and streams that one client writes",
        "ARCHIVE_ENTRIES_MAX": "Files in a ZIP download",
        "MARKDOWN_BYTES_MAX": "Part of a Markdown file that the dashboard shows",
        "THUMBNAIL_PICTURE_BYTES_MAX": "Size of an image that gets a thumbnail",
    },
    "Per node": {
        "WATCHERS_MAX": "Concurrent watches",
        "SHARE_TRIES_MAX": "Wrong passwords for a share link, before further attempts must wait",
        "SHARE_TRY_S": "Interval between those attempts",
        "ARCHIVES_ENTRIES_MAX": "Entries of all ZIP downloads in progress; one token gets half",
        "ARCHIVE_OVERHEAD_ENTRIES": "Fixed overhead of each ZIP download, counted toward those entries",
        "UPLOADS_BYTES_MAX": "Memory for the chunks of uploads; tokens take turns when it is full",
        "READ_BYTES_MAX": "Memory for the chunks of downloads; further downloads are sent in blocks",
        "READ_AHEAD_BYTES_MAX": "Memory for read-ahead",
    },
    "Per node, frontend or gateway": {
        "HTTP_CONNECTIONS_MAX": "HTTP connections, but at most half of the process's open file limit",
        "TOKEN_CONNECTIONS_MAX": "Transfers of one token, S3 key or share link, up to 1/8 of the open file limit",
        "QUEUED_REQUESTS_MAX": "Requests that wait for their turn, but at most four fifths of the connections",
        "QUEUED_BYTES_MAX": "Memory for those requests",
        "BUFFERED_BODIES_BYTES_MAX": "Memory for short request bodies",
        "SPOOL_MEMORY_BYTES_MAX": "Memory for the bytes that fast uploads have sent, before they are spilled to disk",
        "SPILL_FILE_BYTES_MAX": "Temporary file for the data of slow clients",
        "SPILL_FREE_BYTES_MIN": "Free space that this file leaves on its disk",
    },
    "Per cluster": {
        "MEMBERS_MAX": "Members",
        "TOKENS_MAX": "Access tokens",
        "TOKEN_GRANTS_MAX": "Grants per access token",
        "ANCESTORS_MAX": "Ancestors of one credential",
        "DEPENDENT_KEYS_PER_PARENT_MAX": "Service accounts of one user or token",
        "ACCESS_POLICIES_MAX": "Access policies",
        "USER_POLICIES_MAX": "Access policies per user",
        "BINDING_CONDITIONS_MAX": "Conditions per binding",
        "SESSIONS_PER_PERSON_MAX": "Sessions of one person or workload; a further one revokes the oldest",
        "TEMPORARY_KEYS_MAX": "Temporary keys from `AssumeRole`; one token gets half",
        "TEMPORARY_KEY_S_MAX": "Lifetime of such a key",
        "SHARES_MAX": "Share links and public paths",
        "SHARE_S_MAX": "Lifetime of a share link",
        "SNAPSHOTS_MAX": "Snapshots, not counting scheduled ones",
        "LOCKED_SNAPSHOTS_MAX": "Locked snapshots, not counting scheduled ones",
        "SCHEDULED_SNAPSHOTS_MAX": "Snapshots that a schedule retains",
        "SNAPSHOT_LOCK_S_MAX": "Lifetime of a locked snapshot",
        "QUOTAS_MAX": "Directories with a quota",
        "LIFECYCLE_DIRECTORIES_MAX": "Directories with lifecycle rules",
        "LIFECYCLE_RULES_MAX": "Lifecycle rules per directory",
        "LEASES_MAX": "Leases",
        "LEASE_WAITERS_MAX": "Clients that wait for leases in order; further ones poll",
        "LEASE_HELD_REQUESTS_MAX": "Waiting clients that are notified at once; further ones poll and keep their place",
        "LEASE_MS_MAX": "Duration of a lease between renewals",
        "FOLLOWED_PATHS_MAX": "Paths that a standby cluster replicates",
    },
    "Retention": {
        "HISTORY_AGE_S_DEFAULT": "Age of old versions and deleted files (default)",
        "HISTORY_VERSIONS_DEFAULT": "Versions per file (default)",
        "EVENT_AGE_MS_MAX": "Age of the events from which watches and replication can resume",
        "EVENTS_MAX": "Number of these events",
    },
    "S3": {
        "S3_PARTS_MAX": "Parts of a multipart upload",
        "S3_KEYS_MAX": "Keys per page of a listing",
        "S3_OBJECTS_DELETED_MAX": "Objects per DeleteObjects request",
        "S3_LISTENERS_MAX": "Clients of one gateway that listen for events",
        "S3_ARCHIVE_BYTES_MAX": "Size of a snowball archive, after decompression",
        "S3_ARCHIVE_MEMBERS_MAX": "Members of a snowball archive",
        "S3_TAGS_MAX": "Tags per object",
        "S3_BUCKET_TAGS_MAX": "Tags per bucket",
        "S3_CORS_RULES_MAX": "CORS rules per bucket",
        "CORS_ORIGINS_MAX": "Default CORS origins of the cluster",
        "POLICY_BYTES_MAX": "Size of a bucket policy or an access policy",
    },
}


def render_limits() -> str:
    return join(*(_render_section(title, rows) for title, rows in SECTIONS.items()))


def _render_section(title: str, rows: dict[str, str]) -> str:
    cells = [(description, format_limit(name, _VALUES[name])) for name, description in rows.items()]
    return join(f"## {title}", table(("limit", "value"), cells))


def format_limit(name: str, value: Any) -> str:
    """Format a limit's value in the unit that its name contains: 4194304 for CHUNK_BYTES is "4 MiB"."""
    words = name.split("_")
    if not isinstance(value, int | float):
        return str(value)
    if "BYTES" in words:
        for scale, unit in BYTE_UNITS:
            if value >= scale and value % scale == 0:
                return f"{value // scale:,} {unit}"
        return f"{value:,} bytes"
    if "PER_S" in name:
        return f"{value:,.15g} {'MB/s' if 'MB' in words else 'a second'}"
    if "PERCENTS" in words:
        return f"{value} %"
    for word, seconds in (("DAYS", value * 86_400), ("S", value), ("MS", value / 1000)):
        if word in words:
            return _format_duration(seconds)
    return f"{value:,}"


def _format_duration(seconds: float) -> str:
    for scale, unit in ((86_400, "d"), (3_600, "h"), (60, "min")):
        if seconds >= scale and seconds % scale == 0:
            return f"{seconds / scale:,.0f} {unit}"
    return f"{seconds:,.15g} s"
