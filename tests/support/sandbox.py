"""Runs a program as a shipped systemd unit would, on a machine that need not have booted with systemd. Needs root::

    python -m tests.support.sandbox --visible DIRECTORY node raftfs node run ...

It applies the unit's user, capabilities, system call filters and view of /proc. Only the deployment test has the rest,
such as the read-only file system.
"""

import argparse
import ctypes
import os
import re
import stat
import subprocess
import sys
import tempfile
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.support.seccomp import filter_system_calls, system_call_number
from tests.support.systemd_units import CHECKOUT, Unit

SERVICE_USER = 65534  # "nobody" and its group exist on every machine

_CLONE_NEWNS = 0x00020000
_CLONE_NEWNET = 0x40000000
_MS_BIND = 0x1000
_MS_REC = 0x4000
_MS_PRIVATE = 0x40000
_MNT_DETACH = 2
_PR_SET_DUMPABLE = 4
_PR_CAPBSET_DROP = 24

_root_thread: ThreadPoolExecutor | None = None


def as_root[**P, T](function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Call a function outside the sandbox of ``confine_thread``, if there is one."""
    if _root_thread is None:
        return function(*args, **kwargs)
    return _root_thread.submit(function, *args, **kwargs).result()


def give_to_service_user(directory: Path) -> None:
    """Change the owner of a directory tree, without following symbolic links."""
    subprocess.run(["chown", "-R", f"{SERVICE_USER}:{SERVICE_USER}", directory], check=True)


def enter_cubic_network() -> None:
    """Move this process to a new network namespace, whose connections use CUBIC unless they request another algorithm.
    Call this before any thread starts."""
    _call("unshare", _CLONE_NEWNET)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # A namespace's sysctl accepts only what the host allows to all users, but a route accepts any algorithm.
    for destination in ("127.0.0.0/8", "127.0.0.1"):
        route = f"local {destination} dev lo table local proto kernel scope host src 127.0.0.1 congctl cubic"
        subprocess.run(["ip", "route", "change", *route.split()], check=True)


def enter_mount_namespace(visible: Path) -> None:
    """Let every user reach ``visible``, the checkout and Python, even below a directory such as /root. Nothing changes
    for other processes. Call this before any thread starts."""
    needed = {visible, CHECKOUT, Path(sys.prefix), Path(sys.base_prefix), Path(sys.executable).resolve().parent}
    needed = {path.absolute() for path in needed} | {path.resolve() for path in needed}  # pyenv has links
    _call("unshare", _CLONE_NEWNS)
    _mount("none", Path("/"), flags=_MS_REC | _MS_PRIVATE)
    _detach_mounts_of_other_tests(needed)
    ancestors = {ancestor for path in needed for ancestor in path.parents}
    for directory in sorted(ancestors | {CHECKOUT}):  # from the top down
        status = directory.stat()
        if status.st_uid == SERVICE_USER or status.st_mode & stat.S_IXOTH:
            continue
        if directory == CHECKOUT:
            names = set(os.listdir(directory))
        else:
            names = {path.relative_to(directory).parts[0] for path in needed if directory in path.parents}
        _replace_directory(directory, names)
    os.chdir(Path.cwd() if Path.cwd().is_relative_to(visible) else CHECKOUT)


def _detach_mounts_of_other_tests(needed: Collection[Path]) -> None:
    """This namespace's copies would keep their devices in use after those tests have unmounted them."""
    temporary = {"/tmp", "/var/tmp", "/dev/shm", tempfile.gettempdir()}
    for line in reversed(Path("/proc/self/mounts").read_text().splitlines()):
        point = Path(re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), line.split()[1]))
        is_needed = any(point.is_relative_to(path) or path.is_relative_to(point) for path in needed)
        if not is_needed and any(str(parent) in temporary for parent in point.parents):
            ctypes.CDLL(None).umount2(bytes(point), _MNT_DETACH)  # fails if its test has removed it meanwhile


def _replace_directory(directory: Path, names: Collection[str]) -> None:
    """Cover a directory with one that all users may enter, and that has only these of its children."""
    covered = os.open(directory, os.O_PATH)
    _mount("tmpfs", directory, "tmpfs", options="mode=0755")
    for name in names:
        source = Path(f"/proc/self/fd/{covered}", name)
        target = directory / name
        if source.is_symlink():
            target.symlink_to(source.readlink())
            continue
        if source.is_dir():
            target.mkdir()
        else:
            target.touch()
        _mount(str(source), target, flags=_MS_BIND | _MS_REC)
    os.close(covered)


def confine_thread(unit: Unit, also_denied: Collection[str] = ()) -> None:
    """Give this thread, and all that it starts, the service user and the unit's filters. ``as_root`` still works."""
    global _root_thread  # like the credentials, it belongs to the process
    _root_thread = ThreadPoolExecutor(1)
    as_root(os.getuid)  # starts the thread, which keeps the present credentials
    # The wrappers of the C library would change all threads.
    _call("syscall", system_call_number("setgroups"), 0, None)
    _call("syscall", system_call_number("setresgid"), SERVICE_USER, SERVICE_USER, SERVICE_USER)
    _call("syscall", system_call_number("setresuid"), SERVICE_USER, SERVICE_USER, SERVICE_USER)
    _call("prctl", _PR_SET_DUMPABLE, 1, 0, 0, 0)  # or /proc/self would belong to root
    os.environ["HOME"] = "/nonexistent"
    filter_system_calls(unit, also_denied)


def _hide_proc(unit: Unit) -> None:
    options = [f"hidepid={value}" for value in unit.values("ProtectProc")]
    options += [f"subset={value}" for value in unit.values("ProcSubset")]
    _mount("proc", Path("/proc"), "proc", options=",".join(options))


def _limit_capabilities(unit: Unit) -> None:
    """Root gets its bounding set when it executes a program."""
    listing = subprocess.run(["systemd-analyze", "capability"], capture_output=True, text=True, check=True).stdout
    kept = {name.lower() for name in unit.words("CapabilityBoundingSet")}
    last = int(Path("/proc/sys/kernel/cap_last_cap").read_text())
    for name, number in re.findall(r"^(\S+) +(\d+)$", listing, re.MULTILINE):
        if name not in kept and int(number) <= last:
            _call("prctl", _PR_CAPBSET_DROP, int(number), 0, 0, 0)


def _mount(source: str, target: Path, kind: str = "", *, flags: int = 0, options: str = "") -> None:
    _call("mount", os.fsencode(source), bytes(target), kind.encode(), ctypes.c_ulong(flags), options.encode())


def _call(function: str, *arguments: object) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), function)(*arguments) < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}{arguments}: {os.strerror(number)}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--visible", type=Path, required=True, help="the directory of the program's files")
    parser.add_argument("--deny", action="append", default=[], help="a system call to remove from the unit's filter")
    parser.add_argument("unit", type=Unit)
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args()
    unit = options.unit
    if unit.values("User"):
        enter_mount_namespace(options.visible)
        _hide_proc(unit)
        confine_thread(unit, options.deny)
    else:  # a mount, which must be visible to all processes
        _limit_capabilities(unit)
        filter_system_calls(unit, options.deny)
    os.execv(options.command[0], options.command)


if __name__ == "__main__":
    main()
