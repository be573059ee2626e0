"""The only fields that may differ in a copy, each with its reason."""

from tests.system.recovery.responses import Exclusion

_EACH_RESPONSE = [Exclusion(".*", r"headers\.(date|x-amz-request-id)", "They describe the response itself.")]

AFTER_RECOVERY = [
    *_EACH_RESPONSE,
    Exclusion("API (tokens|people)", r".*\.last_used_ms", "Recording the responses uses the tokens."),
    Exclusion(
        "API .*",
        r"body\.(.*\.)?(revision|contents_revision|since|until|at|position|metadata\.s3:versioned)"
        r"|headers\.(etag|raftfs-(revision|contents-revision|bucket-stamp))",
        "Revisions are local to a cluster, and must never repeat in another one.",
    ),
    Exclusion(
        "API .*",
        r"body\.(.*\.)?(inode|file_id)|headers\.raftfs-(inode|file-id)",
        "They identify a file within one cluster. Mounts start again in another one.",
    ),
    Exclusion(
        "API .*",
        r"body\..*\.metadata\.s3:sums|headers\.raftfs-meta-s3%3asums",
        "The S3 ETag of a file that S3 did not write is derived from its revision, so a copy has to store it.",
        only_in="copy",
    ),
    Exclusion(
        "API lifecycle",
        r"body\.directories\.\d+\.(version|last_pass(\..*)?)",
        "They count the changes of the rules in one cluster, and describe its last run of them.",
    ),
    Exclusion(
        "API history .*",
        r"body\.versions\.\d+\.ended_by\..*",
        "A copy does not record who ended a version. It has the authors of the next version and of the deletion.",
        only_in="original",
    ),
    Exclusion(
        r"API version [1-9] of (/team/wiki/.*|/documents/contract-1)",
        r"headers\.raftfs-(version-id|meta-s3%3atags)",
        "Until a revision is pruned, the original shows the tree of that time. Then it shows the kept version with "
        "its ID and its latest tags, as a copy always does. S3's responses are compared.",
    ),
    Exclusion(
        "API snapshot .*",
        r"body\.entries\.\d+\.public",
        "A restore makes each snapshot's tree current for a while, so it leaves out flags that may have been revoked.",
        only_in="original",
    ),
    Exclusion("API .*", r"headers\.content-length", "Revisions have more digits. The bodies themselves are compared."),
]

_LEFT_PRIVATE = Exclusion(
    "S3 (get_bucket_policy assets|anonymous assets/(public/.*|avatar-.*))",
    ".*",
    "A restore of a bucket publishes nothing.",
)

AFTER_BUCKET_RESTORE = [*AFTER_RECOVERY, _LEFT_PRIVATE]

UNDER_ANOTHER_NAME = [
    *_EACH_RESPONSE,
    _LEFT_PRIVATE,
    Exclusion(".*", r"headers\.content-length", "Listings and errors name the bucket. ContentLength is compared."),
]

AFTER_IMPORT = [
    *_EACH_RESPONSE,
    Exclusion(
        ".*",
        r"headers\.(server|vary|accept-ranges|strict-transport-security|x-amz-id-2|x-content-type-options"
        r"|x-xss-protection|x-ratelimit-.*|x-minio-error-.*|content-length|transfer-encoding)",
        "They describe the server and its formatting of XML. ContentLength and the bodies are compared.",
    ),
    Exclusion("S3 list_.*", r"(.*\.)?Owner\..*", "Both servers report one constant owner, which is their own name."),
    Exclusion("S3 get_public_access_block .*", ".*", "MinIO does not implement it. The anonymous reads are compared."),
    Exclusion(
        ".*",
        r"(.*\.)?(BucketRegion|ChecksumAlgorithm\.0|ChecksumType)"
        r"|headers\.(x-amz-checksum-type|allow|last-modified|content-type)",
        "raftfs adds these fields where MinIO omits them: in listings, with checksums, and for delete markers.",
        only_in="copy",
    ),
    Exclusion(
        r"S3 (get_object_retention .*|get_object .* null|head_object paused notes)",
        r"VersionId|headers\.x-amz-version-id",
        "MinIO does not repeat the ID null, or the ID of a version whose retention it returns.",
        only_in="copy",
    ),
    Exclusion(
        "S3 get_bucket_lifecycle_configuration .*",
        r"TransitionDefaultMinimumObjectSize|headers\.x-amz-transition-default-minimum-object-size",
        "raftfs returns this default as AWS does, because Terraform waits for it.",
        only_in="copy",
    ),
    Exclusion("S3 list_object_versions .*", "NextVersionIdMarker", "It is empty on the last page.", only_in="original"),
    Exclusion(
        r"S3 get_object \S+ \S+/ null",
        r"ChecksumCRC32|headers\.x-amz-checksum-crc32",
        "A key that ends in a slash is a directory, which has no checksum of its empty data.",
        only_in="original",
    ),
    Exclusion(
        r"S3 get_object documents contract-\d \S+",
        r"Expiration|headers\.x-amz-expiration",
        "raftfs announces the expiry only of current versions.",
        only_in="original",
    ),
    Exclusion(
        "S3 list_objects_v2 (documents|vault) /",
        r"CommonPrefixes\..*|KeyCount",
        "MinIO also lists the prefixes whose keys are all deleted. The listings without a delimiter are compared.",
    ),
]

_BY_VERSION_ID = r"S3 (list_object\w+|get_object(_tagging|_retention)?) .*|S3 head_object .* \S+ 2"
_OBJECT_READS = r"(current get_object|S3 head_object|API (tree|history|version)|mount) .*"

FIELDS_BY_TABLE_ROW = {
    "Current files": [],
    "Modification times": [
        (_OBJECT_READS, r"(.*\.)?(LastModified|last-modified|(raftfs-)?modified.ms|ETag|etag|Checksum\w+)"),
        (_OBJECT_READS, r".*(x-amz-checksum-.*|s3(:|%3a)(sums|parts|upload)|[-.]mtime|raftfs-digest)"),
        (r"S3 head_object \S+ .*/", ".*"),
        ("API tree /home", r".*\.metadata\.(ctime|gid|mode|uid)"),
    ],
    "Buckets": [
        (_BY_VERSION_ID, ".*"),
        (r"S3 (list_buckets|(get_bucket_\w+|get_public_access_block|get_object_lock_configuration) .*)", ".*"),
        ("S3 anonymous assets/(avatar-.|public/.*)", ".*"),
        (r"S3 (head_object|anonymous) (vault[ /].*|documents[ /](deleted|erased)-.*|home/renamed/)", ".*"),
        ("(current|S3|API) .*", r"(.*\.)?(VersionId|version_id|Expiration|ObjectLock\w+)"),
        ("(current|S3|API) .*", r"headers\.(x-amz-(version-id|expiration|object-lock-.*)|raftfs-version-id)"),
        ("API (buckets|object-lock|retention|history /documents/.*|version [1-9] of /documents/.*)", ".*"),
    ],
    "Authors": [
        ("API (tree|history|version) .*", r".*(\.author\..*|\.moved_by\..*|created.ms|names_changed_ms)"),
        ("API tree .*", r".*\.metadata\.s3:(folder|type)"),
        ("API tree .*", r".*\.modified_ms"),  # S3 shows those of the files
        ("mount renamed(/empty)?", "mtime_ns"),
    ],
    "Credentials": [
        ("API (bindings|people|tokens|shares|whoami .*|file as .*|link .*)", ".*"),
        ("API (snapshots|snapshot .*|.* in snapshot .*)", ".*"),
        ("API (cluster/.*|quotas|lifecycle|history-policies)", ".*"),
        ("API (history /team/.*|version . of /team/wiki/page-1|version [1-9] of /team/.*)", ".*"),
        ("API buckets", r".*\.(ownership|expendable_history|is_public|quota\..*)"),
        ("(S3|API) anonymous /?team/press/release", ".*"),
    ],
    "Revisions": [("API history /team/.*", r"body\.removals\.\d+\.author\..*")],
    "Sessions": [],
}
"""The first words of a row in the manual's table of copies → the requests and the fields that it is about.
``AFTER_RECOVERY`` has most of those of the row "Revisions"."""
