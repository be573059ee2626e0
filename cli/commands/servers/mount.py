"""``raftfs mount``: mount the store with FUSE, in the background by default, or in the foreground."""

import logging
import logging.handlers
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any, Final, NamedTuple
lazy import asyncio

import typer

from raftfs.common import amounts
from raftfs.common.disk import remote_spellings
from raftfs.errors import ConfigError, InvalidRequest
from raftfs_cli import selection
from raftfs_cli.arguments import connection, revisions
from raftfs_cli.commands.servers import unsaved_files
from raftfs_cli.commands.servers.node_and_frontend import LogFormat
from raftfs_cli.process.startup import gc_paused
from raftfs_cli.terminal import exit_codes, output
from raftfs_cli.terminal.unsaved_files import wait_and_describe_unsaved
lazy from raftfs.client import AsyncClient
lazy from raftfs.interfaces.mount.kernel.device import unmount_unless_busy

_MOUNT_SOURCE: Final = re.compile(r"(?P<urls>.*?)(:(?P<path>/(?!/).*))?")
_CONNECTION_OPTIONS: Final = frozenset({"ca", "cert", "key", "token", "jwt"})
_KERNEL_OPTIONS: Final = frozenset({
    "ro", "rw", "suid", "nosuid", "dev", "nodev", "exec", "noexec", "atime", "noatime", "sync", "async", "dirsync",
    "allow_other", "allow_root",
})  # fmt: skip
_FLAG_OPTIONS: Final = frozenset({"soft", "soft_stat", "writeback", "exit_on_rollback"})
_CACHE_OPTIONS: Final = frozenset({"cache_dir", "cache_size"})
_BUDGET_OPTIONS: Final = frozenset({"buffer_size", "temp_size", "unsaved_size", "unsaved_total_size"})
_IGNORED_OPTIONS: Final = frozenset({
    "defaults", "auto", "noauto", "user", "nouser", "users", "owner", "group", "_netdev", "nofail", "relatime", "hard",
})  # fmt: skip
"""fstab options that are meant for mount(8) or systemd, or that always apply."""
_OTHER_OPTIONS: Final = _IGNORED_OPTIONS | _FLAG_OPTIONS | _CACHE_OPTIONS | _BUDGET_OPTIONS
_ID_MAX: Final = 2**32 - 2
_CA_ENV_VARIABLES: Final = ("SSL_CERT_FILE", "SSL_CERT_DIR")  # OpenSSL rereads these paths for new connections
_TIMEO_DEFAULT_TENTHS: Final = 600  # the NFS default


_Revision = Annotated[
    str | None,
    typer.Option("--revision", metavar="REVISION", help="Mount this revision number or snapshot name, read-only."),
]
_KeepBoth = Annotated[
    bool, typer.Option("--keep-both", help="With `save`: store a conflicting file beside the other, under a new name.")
]


class _MountOptions(NamedTuple):
    """The parsed ``-o`` options: ``AsyncClient`` arguments, kernel mount options, numeric options and flags."""

    connection: dict[str, str]
    kernel: list[str]
    numbers: dict[str, int]
    soft: bool
    writeback: bool
    copy_links: bool
    exit_on_rollback: bool
    soft_stat: bool


@connection.with_connection_options
def mount(
    words: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[URL][:/PATH] DIR",
            help="The cluster URL and path to mount, and the mount point. Separate multiple URLs with "
            "commas, or write NAME:/PATH for a saved connection. Default: the root directory of the current cluster.",
        ),
    ] = None,
    options: Annotated[
        str,
        typer.Option(
            "-o",
            metavar="OPTIONS",
            help="Mount options, as in /etc/fstab: ro, uid=, gid=, umask=, soft, timeo=, writeback, link=copy, "
            "cache_dir=, cache_size=, allow_other, ca=, token=, ...",
        ),
    ] = "",
    revision: _Revision = None,
    at: revisions.AtOption = None,
    foreground: Annotated[bool, typer.Option("--foreground", "-f", help="Run in the foreground.")] = False,
    keep_both: _KeepBoth = False,
    status: Annotated[bool, typer.Option("--status", hidden=True)] = False,
    log_format: LogFormat = "plain",
    json: output.Json = False,
) -> None:
    """Mount the store, or one of its directories, with FUSE. Unmount it with `raftfs umount DIR`.

    `raftfs mount status [DIR...]` lists the files that could not be saved and where their data is kept, and exits with
    code 1 if there are any. `raftfs mount save [DIR...]` saves them, or explains why it cannot. DIR is a mount point or
    the directory of one local copy. To mount on a directory named `status`, write `./status`.
    """
    _require_linux()
    if status:
        unsaved_files.show_status(words or [])
        return
    if _try_run_verb(words or [], keep_both=keep_both, has_mount_options=bool(options or foreground or revision or at)):
        return
    if not words or len(words) > 2:
        raise typer.BadParameter("specify the source and the mount point: [URL][:/PATH] DIR")
    mount_point = remote_spellings.require_local(words[-1]).absolute()
    urls, path = _parse_urls_and_path(words[0]) if len(words) == 2 else ("", "/")
    parsed = _parse_options(options)
    with gc_paused():
        from raftfs.interfaces.mount import Budget, Mount, Owner
        from raftfs_cli.process.serving import serve, set_up_logging

    numbers, tenths = parsed.numbers, parsed.numbers.get("timeo", _TIMEO_DEFAULT_TENTHS)
    owner = Owner(numbers.get("uid", os.getuid()), numbers.get("gid", os.getgid()), numbers.get("umask", 0o022))
    arguments: dict[str, Any] = connection.client_kwargs() | parsed.connection
    arguments.pop("deadline_s", None)
    if urls:
        arguments["endpoints"] = urls.split(",")
    mounted = Mount(
        mount_point,
        path,
        owner=owner,
        soft_s=tenths / 10 if parsed.soft else None,
        writeback=parsed.writeback,
        copy_links=parsed.copy_links,
        exit_on_rollback=parsed.exit_on_rollback,
        soft_stat=parsed.soft_stat,
        options=parsed.kernel,
        **_parse_cache_options(options),
        budget=Budget(**_parse_budget_options(options)),
        **_resolve_mount_revision_kwargs(revision, at, arguments),
        **arguments,
    )
    background = None if foreground else _Daemonizer()
    set_up_logging("INFO", log_format, "mount")

    async def until_unmounted(mount: Mount) -> None:
        logging.getLogger("raftfs.interfaces.mount").info("mounted %s", mount.describe())
        if background is not None:
            background.notify_ready()
        await mount.wait()

    serve(mounted, until_unmounted, exit_with_stdin=False)


def umount(directory: Annotated[Path, typer.Argument(metavar="DIR", help="The mount point.")]) -> None:
    """Unmount a FUSE mount, and wait until its files are saved. Exits with code 1 if a file was not saved."""
    _require_linux()
    unmount_unless_busy(directory)
    unsaved = wait_and_describe_unsaved(directory)
    output.result({"unmounted": str(directory), "unsaved": unsaved}, *unsaved)
    if unsaved:
        raise typer.Exit(exit_codes.FAILURE)


def _require_linux() -> None:
    if sys.platform != "linux":
        raise ConfigError(
            "FUSE mounts require Linux. On this system, connect to a WebDAV gateway (`raftfs webdav run`) instead"
        )


def _try_run_verb(words: list[str], *, keep_both: bool, has_mount_options: bool) -> bool:
    """Run ``mount status`` or ``mount save``. Return False if the words ask for a mount instead."""
    verb = words[0] if words else None
    if keep_both and verb != "save":
        raise typer.BadParameter("--keep-both is an option of `raftfs mount save`")
    if verb not in ("status", "save"):
        return False
    if words == ["save"] and not keep_both and os.path.isdir("save"):  # as before there was such a command
        output.say("mounting on ./save; to save unsaved files, run this command in another directory")
        return False
    if has_mount_options:
        raise typer.BadParameter(
            f"`mount {verb}` takes no mount options. For a mount point of that name, write ./{verb}"
        )
    if verb == "status":
        unsaved_files.show_status(words[1:])
    else:
        unsaved_files.save(words[1:], keep_both=keep_both)
    return True


def _resolve_mount_revision_kwargs(revision: str | None, at: str | None, arguments: dict[str, Any]) -> dict[str, Any]:
    """Return the ``Mount`` arguments for --revision and --at. The mount resolves --at itself."""
    if revision is None:
        return {"at": at}

    async def look_up() -> int | None:
        async with AsyncClient(**arguments) as client:
            return await revisions.resolve_revision(client, revision, at)

    return {"revision": asyncio.run(look_up())}


def _parse_urls_and_path(text: str) -> tuple[str, str]:
    if (location := selection.parse_location(text)) is not None:
        selection.add_path(location.connection)
        return "", location.path
    found = _MOUNT_SOURCE.fullmatch(text)
    assert found is not None, "it matches every text"
    return found["urls"], found["path"] or "/"


def _parse_options(options: str) -> _MountOptions:
    names = [name for name, _ in _split_options(options)]
    retry_modes = [name for name in names if name in ("hard", "soft")]  # the last one wins, as with NFS
    found = _MountOptions(
        {},
        [],
        {},
        soft=retry_modes[-1:] == ["soft"],
        writeback="writeback" in names,
        copy_links="link" in names,
        exit_on_rollback="exit_on_rollback" in names,
        soft_stat="soft_stat" in names,
    )
    for name, value in _split_options(options):
        if name in _KERNEL_OPTIONS | _FLAG_OPTIONS and value.lower() not in ("", "1", "true", "yes", "on"):
            raise ConfigError(f"-o {name}={value}: this option takes no value; omit it to turn it off")
        if name in _CONNECTION_OPTIONS:
            found.connection[name] = value
        elif name in _KERNEL_OPTIONS:
            found.kernel.append(name)
        elif name == "link":
            if value != "copy":
                raise ConfigError(
                    f"-o link={value}: the only value is link=copy; without it, hard links fail with EPERM"
                )
        elif name in ("uid", "gid", "umask", "timeo"):
            if not value.isdecimal():
                raise ConfigError(f"-o {name}={value}: the value must be a number")
            if name == "umask" and any(int(digit) > 7 for digit in value):
                raise ConfigError(f"-o umask={value}: the value must be an octal number")
            if name in ("uid", "gid") and int(value) > _ID_MAX:
                raise ConfigError(f"-o {name}={value}: the value must be at most {_ID_MAX}")
            found.numbers[name] = int(value, 8 if name == "umask" else 10)
        elif name not in _OTHER_OPTIONS and not name.startswith(("x-", "comment")):
            raise ConfigError(f"-o {name}: unknown mount option")
    return found


def _parse_cache_options(options: str) -> dict[str, Any]:
    """Return the ``Mount`` arguments for the disk cache."""
    found: dict[str, Any] = {name: value for name, value in _split_options(options) if name in _CACHE_OPTIONS}
    if found and not found.get("cache_dir"):
        raise ConfigError("-o cache_dir=DIR: the disk cache needs a directory")
    if found.get("cache_dir", "").startswith("~"):  # a shell does not expand it there
        found["cache_dir"] = os.path.expanduser(found["cache_dir"])
    if "cache_size" in found:
        found["cache_size"] = _parse_size("cache_size", found["cache_size"])
    return found


def _parse_budget_options(options: str) -> dict[str, int]:
    return {name: _parse_size(name, value) for name, value in _split_options(options) if name in _BUDGET_OPTIONS}


def _parse_size(name: str, value: str) -> int:
    try:
        return amounts.parse_size(value)
    except InvalidRequest as error:
        raise ConfigError(f"-o {name}: {error.detail}") from None


def _split_options(options: str) -> Iterator[tuple[str, str]]:
    for option in options.split(","):
        name, _, value = option.strip().partition("=")
        if name:
            yield name, value


class _Daemonizer:
    """Forks into the background. The parent exits when the mount is ready, or with the child's code if that fails."""

    def __init__(self) -> None:
        read_fd, self._ready_fd = os.pipe()
        if child := os.fork():
            os.close(self._ready_fd)
            if os.read(read_fd, 1):
                os._exit(exit_codes.OK)
            _, status = os.waitpid(child, 0)
            os._exit(os.waitstatus_to_exitcode(status))
        os.close(read_fd)
        os.setsid()

    def notify_ready(self) -> None:
        """Let the parent exit and detach from the terminal. From now on, log to syslog if it is available."""
        if Path("/dev/log").exists():
            handler = logging.handlers.SysLogHandler("/dev/log")
            handler.ident = "raftfs-mount: "
            logging.getLogger().handlers = [handler]
        null_fd = os.open(os.devnull, os.O_RDWR)
        for fd in range(3):
            os.dup2(null_fd, fd)
        for name in _CA_ENV_VARIABLES:
            if os.environ.get(name):
                os.environ[name] = os.path.abspath(os.environ[name])
        os.chdir("/")
        os.write(self._ready_fd, b".")
        os.close(self._ready_fd)
