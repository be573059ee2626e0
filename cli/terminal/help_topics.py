"""The texts of ``raftfs help`` that describe no single command. They are constants, so that printing them imports no
command; the tests check them against the parser."""

from typing import Final, NamedTuple

from raftfs_cli.terminal import exit_codes

OVERVIEW: Final = """\
Usage: raftfs [-c CONNECTION] COMMAND        Paths: /dir/file or NAME:/dir/file

Start     dev         Run a test cluster        serve      Run a single server
          connection  Save a cluster's address  login      Sign in with SSO
          import      Copy from MinIO or S3

Files     ls  cat  put  get  cp  mv  rm  mkdir  sync  find  du  tree  stat  diff
          mount       Mount with FUSE           share      Links, public paths

Protect   history     Versions of a file        trash      List, restore, empty
          snapshot    Snapshots of the tree     backup     Back up and restore
          lifecycle   Expire files by age       retention  Object lock
          replicate   Keep a standby copy

Manage    bucket      Versioning, CORS, policy  token      Tokens and S3 keys
          cluster     Status and members        doctor     Find problems
          apply       Set up from a file

To try raftfs, start a local cluster with `raftfs dev up`.
More: raftfs help COMMAND | all | connection | exit-codes | mc | rclone
"""
"""Fits a terminal of 80 by 24 characters, together with the prompts before and after it."""


class Topic(NamedTuple):
    """A table of two columns, with the paragraphs before and after it."""

    title: str
    introduction: str
    columns: tuple[str, str]
    rows: tuple[tuple[str, str], ...]
    notes: str


_EXIT_CODE_MEANINGS: Final = {
    exit_codes.OK: "Success",
    exit_codes.FAILURE: "General failure; also, `diff` found a difference or `doctor` a problem",
    exit_codes.USAGE: "Invalid arguments, path or configuration; nothing was changed",
    exit_codes.NOT_FOUND: "File, version or local cluster not found",
    exit_codes.CONFLICT: "Conflict: a precondition failed, or the path exists or has the wrong type",
    exit_codes.UNAVAILABLE: "Cluster unavailable or timed out; the write was not applied",
    exit_codes.UNKNOWN_OUTCOME: "Unknown outcome: check whether the write was applied before you retry",
    exit_codes.DENIED: "Authentication failed, permission denied, or the data is locked",
    exit_codes.INCOMPATIBLE_FORMAT: "This release is too old or too new for the node's data",
    exit_codes.CORRUPT_DATA: "The node's data is corrupt",
    exit_codes.FSYNC_FAILED: "The node stopped because its disk failed (fsync)",
    exit_codes.INTERRUPTED: "Interrupted by Ctrl-C",
    exit_codes.BROKEN_PIPE: "The output pipe was closed",
}

EXIT_CODES: Final = Topic(
    title="Exit codes",
    introduction="",
    columns=("code", "meaning"),
    rows=tuple((str(code), meaning) for code, meaning in _EXIT_CODE_MEANINGS.items()),
    notes="`raftfs lease run` exits with the code of the command that it ran.",
)

MC: Final = Topic(
    title="Commands of mc",
    introduction="A bucket is a top-level directory: mc's my/bkt/f is /bkt/f, or my:/bkt/f to name the connection. "
    "A connection takes the URL of the raftfs API and a token (here in the file F), not the S3 port and an S3 key.",
    columns=("mc", "raftfs"),
    rows=(
        ("mc alias set my URL KEY SECRET", "raftfs connection create my URL --token @F"),
        ("mc alias list", "raftfs connection list"),
        ("mc mb my/bkt", "raftfs bucket create bkt"),
        ("mc rb --force my/bkt", "raftfs bucket delete bkt --force"),
        ("mc ls -r my/bkt", "raftfs ls -l -r /bkt"),
        ("mc ls --versions my/bkt/f", "raftfs history list /bkt/f"),
        ("mc cp FILE my/bkt/", "raftfs put FILE /bkt/"),
        ("mc cp my/bkt/f .", "raftfs get /bkt/f ."),
        ("mc pipe my/bkt/f", "raftfs put - /bkt/f"),
        ("mc mirror --overwrite DIR my/bkt", "raftfs sync DIR my:/bkt"),
        ("mc diff DIR my/bkt", "raftfs sync DIR my:/bkt --delete --dry-run"),
        ("mc rm -r --force my/bkt/d", "raftfs rm -r /bkt/d"),
        ("mc undo my/bkt/deleted", "raftfs trash restore /bkt/deleted"),
        ("mc share download my/bkt/f", "raftfs share create /bkt/f --expires 7d"),
        ("mc anonymous set download my/bkt", "raftfs bucket set bkt --public"),
        ("mc anonymous set-json", "raftfs bucket set bkt --policy FILE"),
        ("mc version enable my/bkt", "raftfs bucket set bkt --versioning"),
        ("mc quota set my/bkt --size 10GiB", "raftfs bucket set bkt --quota-bytes 10GiB"),
        ("mc tag set my/bkt KEY=VALUE", "raftfs bucket set bkt --tag KEY=VALUE"),
        ("mc event add", "raftfs bucket set bkt --notifications FILE"),
        ("mc ilm rule add", "raftfs lifecycle set /bkt --expire 7d"),
        ("mc retention set", "raftfs retention set /bkt/f governance 30d"),
        ("mc legalhold set my/bkt/f", "raftfs retention hold /bkt/f"),
        ("mc replicate add", "raftfs replicate run my: standby: /bkt"),
        ("mc admin info my", "raftfs cluster status"),
        ("mc admin user add", "raftfs user create USER"),
        ("mc admin policy create", "raftfs policy set POLICY FILE"),
        ("mc admin policy attach", "raftfs user attach USER POLICY"),
        ("mc admin accesskey create", "raftfs service-account create NAME USER"),
    ),
    notes="cat, mv, find, du, tree, stat and watch have the same names. mc's --remove is --delete. Replication "
    "continues only while `raftfs replicate run` is running. mc itself works with the S3 gateway.",
)

RCLONE: Final = Topic(
    title="Commands of rclone",
    introduction="A remote is a connection: rclone's my:bkt/f is my:/bkt/f, or /bkt/f for the current connection. "
    "Unlike rclone's sync, `raftfs sync` deletes files only with --delete.",
    columns=("rclone", "raftfs"),
    rows=(
        ("rclone config", "raftfs connection create my URL --token @F"),
        ("rclone listremotes", "raftfs connection list"),
        ("rclone lsf my:bkt", "raftfs ls /bkt"),
        ("rclone lsl my:bkt", "raftfs ls -l -r /bkt"),
        ("rclone lsjson my:bkt", "raftfs ls --json /bkt"),
        ("rclone copy DIR my:bkt", "raftfs sync DIR my:/bkt"),
        ("rclone sync DIR my:bkt", "raftfs sync DIR my:/bkt --delete"),
        ("rclone bisync DIR my:bkt", "raftfs sync DIR my:/bkt --both"),
        ("rclone check DIR my:bkt", "raftfs sync DIR my:/bkt --delete --dry-run"),
        ("rclone copyto FILE my:bkt/f", "raftfs put FILE /bkt/f"),
        ("rclone copyto my:bkt/f FILE", "raftfs get /bkt/f FILE"),
        ("rclone moveto my:bkt/f my:bkt/g", "raftfs mv /bkt/f /bkt/g"),
        ("rclone rcat my:bkt/f", "raftfs put - /bkt/f"),
        ("rclone deletefile my:bkt/f", "raftfs rm /bkt/f"),
        ("rclone purge my:bkt/d", "raftfs rm -r /bkt/d"),
        ("rclone mkdir my:bkt/d", "raftfs mkdir -p /bkt/d"),
        ("rclone size my:bkt", "raftfs du -s /bkt"),
        ("rclone about my:", "raftfs cluster capacity"),
        ("rclone link my:bkt/f", "raftfs share create /bkt/f"),
        ("rclone mount my:bkt DIR", "raftfs mount my:/bkt DIR"),
        ("rclone serve s3 my:", "raftfs s3 run"),
        ("rclone serve webdav my:", "raftfs webdav run"),
    ),
    notes="cat and tree have the same names. A dry run lists the differences, but does not fail because of them. "
    "rclone itself works with the S3 and WebDAV gateways.",
)

TOPICS: Final = {"exit-codes": EXIT_CODES, "mc": MC, "rclone": RCLONE}
