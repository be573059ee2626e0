"""Runs one ``raftfs mount`` for each volume that the plugin has staged, restarts those that exit, and stops those
that exceed their memory limit.

The mounts end when this process does, so it does nothing else: it has no socket, and never contacts a cluster.
"""

import asyncio
import ctypes
import fcntl
import logging
import os
import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple, Self

from raftfs import limits
from raftfs.client import environment
from raftfs.client.options import Options
from raftfs.common.backoff import Backoff
from raftfs.interfaces.csi.node.instance_lock import only_instance
from raftfs.interfaces.csi.node.mount_table import detach
from raftfs.interfaces.csi.node.staged_volume import StagedVolume
from raftfs.interfaces.csi.node.volume_limits import private_memory_bytes

log = logging.getLogger("raftfs.csi")

CSI_REMOUNT_S_MIN: Final = 1.0  # after a mount's second failure; the backoff doubles
CSI_REMOUNT_S_MAX: Final = 30.0
CSI_UNMOUNT_S_MAX: Final = 120.0  # a mount that has not exited this long after SIGTERM is killed

_FIXED_OPTIONS: Final = ("allow_other", "nosuid", "nodev", "exit_on_rollback", "soft_stat")  # pods run as any user
_PR_SET_PDEATHSIG: Final = 1


class _RunningMount(NamedTuple):
    process: subprocess.Popen[bytes]
    memory_bytes_max: int


class Mounter:
    """Use it in ``async with``, and call ``run``. ``command`` starts ``raftfs mount``. Of ``connection``, only the
    certificates are used."""

    loading = False

    def __init__(self, state_directory: Path, command: Sequence[str], connection: Options) -> None:
        self._state_directory, self._command = state_directory.resolve(), command
        self._environment = os.environ | {
            environment.CA_VARIABLE: connection.ca or "",
            environment.CERT_VARIABLE: connection.cert or "",
            environment.KEY_VARIABLE: connection.key or "",
            environment.JWT_VARIABLE: "",
        }
        self._supervisors: dict[str, asyncio.Task[None]] = {}
        self._is_stopping = False
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._stack.enter_async_context(only_instance(self._state_directory, "mounter"))
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_stopping = True
        await asyncio.gather(*self._supervisors.values())
        await self._stack.aclose()

    def describe(self) -> str:
        return f"{len(self._supervisors)} volumes in {self._state_directory}"

    def reload(self) -> None:
        """Do nothing: mounts reread certificates and tokens for each new connection."""

    async def run(self) -> None:
        while True:
            self._supervisors = {name: task for name, task in self._supervisors.items() if not task.done()}
            try:
                for volume in StagedVolume.find_all(self._state_directory):
                    if volume.id not in self._supervisors and self._is_wanted(volume):
                        self._supervisors[volume.id] = asyncio.create_task(self._supervise(volume))
            except OSError as error:
                log.error("cannot list the staged volumes: %s", error)
            await asyncio.sleep(limits.CSI_POLL_S)

    def _is_wanted(self, volume: StagedVolume) -> bool:
        return not self._is_stopping and volume.is_staged()

    async def _supervise(self, volume: StagedVolume) -> None:
        """Keep a volume mounted for as long as it is staged, with exponential backoff if its mount keeps exiting."""
        backoff = Backoff(CSI_REMOUNT_S_MIN, CSI_REMOUNT_S_MAX, first_at_once=True)
        while self._is_wanted(volume):
            started_s = time.monotonic()
            try:
                if (mount := self._start(volume)) is not None:
                    await self._wait_for_exit(volume, mount)
            except Exception:  # one volume's failure must not end the others' mounts
                log.exception("cannot mount %s", volume.id)
            if time.monotonic() - started_s > CSI_REMOUNT_S_MAX:
                backoff.reset()
            retry_s = time.monotonic() + backoff.advance()
            while self._is_wanted(volume) and time.monotonic() < retry_s:  # noqa: ASYNC110
                await asyncio.sleep(limits.CSI_POLL_S)

    def _start(self, volume: StagedVolume) -> _RunningMount | None:
        """Start a mount process, unless the previous mounter's is still saving files, or the volume was unstaged."""
        if volume.has_process():
            return None
        detach(volume.mount_point)  # before locking, because the lock makes a mount count as live
        lock = os.open(volume.directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)  # ``has_process`` holds it only for an instant
            # The plugin deletes the spec and then tests the lock, so either it waits for this process or none starts.
            if (spec := volume.spec()) is None or os.fstat(lock).st_ino != volume.directory.stat().st_ino:
                return None
            options = ",".join([*_FIXED_OPTIONS, *spec.options, *spec.limits.mount_options()])
            token = f"@{volume.token_file}" if volume.token() else ""
            source = f"{','.join(spec.endpoints)}:{spec.path}"
            log.info("mounting %s", volume.id)
            process = subprocess.Popen(
                [*self._command, "--foreground", "-o", options, source, str(volume.mount_point)],
                env=self._environment | {environment.TOKEN_VARIABLE: token},
                stdin=subprocess.DEVNULL,
                pass_fds=[lock],
                start_new_session=True,
                preexec_fn=_stop_with_parent,
            )
            return _RunningMount(process, spec.limits.memory_bytes)
        finally:
            os.close(lock)

    async def _wait_for_exit(self, volume: StagedVolume, mount: _RunningMount) -> None:
        """Wait until a mount exits, and stop it if it is no longer wanted or uses too much memory. Unlike the kernel's
        limits, this lets it save its files, and spares the other mounts."""
        process = mount.process
        kill_at_s = None
        is_too_large = False
        while process.poll() is None:
            if kill_at_s is None and private_memory_bytes(process.pid) > mount.memory_bytes_max:
                is_too_large = True
                reason = f"it exceeded csi.node.limits.memory, which is {mount.memory_bytes_max >> 20} MiB"
                log.error("stopping the mount of %s: %s", volume.id, reason)
                with suppress(OSError):  # it must be stopped even if /run is full
                    volume.set_stop_reason(reason)
            if kill_at_s is None and (is_too_large or not self._is_wanted(volume)):
                process.terminate()  # only once: a second signal would make it exit without saving
                kill_at_s = time.monotonic() + CSI_UNMOUNT_S_MAX
            elif kill_at_s is not None and time.monotonic() > kill_at_s:
                process.kill()
            await asyncio.sleep(limits.CSI_POLL_S)
        if not is_too_large:
            volume.set_stop_reason("")
        level = logging.ERROR if kill_at_s is None or process.returncode else logging.INFO
        log.log(level, "the mount of %s exited with status %d", volume.id, process.returncode)


def _stop_with_parent() -> None:
    """A later mounter could not stop an orphan. It would survive only where no cgroup ends it with the container."""
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGTERM))
