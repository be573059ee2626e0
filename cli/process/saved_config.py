"""Keeps a wrong configuration from reaching more than one member, where all members read the same file.

A member saves the configuration that it starts with, and adopts a different one only while all other members are ready.
The Helm chart enables this with RAFTFS_SAVED_CONFIG; see docs/design/kubernetes.md.
"""

import asyncio
import http.client
import logging
import time
import tomllib
from contextlib import closing
from pathlib import Path
from typing import Any, Final
from urllib.parse import urlsplit

from raftfs.common.disk import fsync, text_files
from raftfs.common.net.tls import client_context
from raftfs.common.thread_pool import to_thread
from raftfs.config import NodeConfig
from raftfs.errors import ConfigError

log = logging.getLogger("raftfs")

CONFIG_CHANGE_WAIT_S: Final = 5.0  # a member with a changed configuration waits this long for the others to be ready
CONFIG_CHANGE_POLL_S: Final = 1.0  # between its requests to them
CONFIG_CHANGE_STABLE_S: Final = 20.0  # the first member restarts to adopt it once they have been ready for this long


def keep_or_adopt(
    given: Path, saved: Path, node_id: str | None, wait_s: float = CONFIG_CHANGE_WAIT_S
) -> NodeConfig | None:
    """Return the saved configuration if the member must keep it for now. Otherwise save ``given``, and return None.

    ``given`` is saved even if it is invalid: a member that fails with it must not recover and let the rollout continue.
    """
    kept = _load_if_different(given, saved, node_id)
    if kept is not None and not _wait_for_others(kept, wait_s):
        return kept
    try:
        content = given.read_bytes()
        if not saved.exists() or saved.read_bytes() != content:
            fsync.write_durably(saved, content)
    except OSError as error:  # a member must start on a full disk
        log.warning("cannot save the configuration to %s: %s", saved, error)
    return None


async def wait_until_safe_to_restart(kept: NodeConfig, stable_s: float = CONFIG_CHANGE_STABLE_S) -> None:
    """Return once all other members have been ready for so long that no rollout can be in progress. Each member waits
    for a different multiple of ``stable_s``, so that no two restart together."""
    needed_s = stable_s * (kept.members.index(kept.me) + 1)
    ready_since_s = None
    while True:
        if not await to_thread(_are_others_ready, kept):
            ready_since_s = None
        else:
            if ready_since_s is None:
                ready_since_s = time.monotonic()
            if time.monotonic() - ready_since_s >= needed_s:
                return
        await asyncio.sleep(CONFIG_CHANGE_POLL_S)


def _load_if_different(given: Path, saved: Path, node_id: str | None) -> NodeConfig | None:
    """Return the saved configuration with the members of ``given``, if it differs in another key and is valid."""
    given_keys = _read_keys(given)
    members = given_keys.pop("members", None)
    saved_keys = _read_keys(saved)
    saved_keys.pop("members", None)
    if not saved_keys or saved_keys == given_keys:
        return None
    try:
        return NodeConfig.load(saved, id=node_id, members=members)
    except ConfigError:
        return None


def _read_keys(path: Path) -> dict[str, Any]:
    """Return no keys for a missing or malformed file. Loading that file reports the reason."""
    try:
        return tomllib.loads(text_files.read(path))
    except OSError, ValueError:
        return {}


def _wait_for_others(config: NodeConfig, wait_s: float) -> bool:
    """This member's own restart may have caused an election, so the others get ``wait_s`` to become ready."""
    deadline = time.monotonic() + wait_s
    while not _are_others_ready(config):
        if time.monotonic() >= deadline:
            return False
        time.sleep(CONFIG_CHANGE_POLL_S)
    return True


def _are_others_ready(config: NodeConfig) -> bool:
    return all(_is_ready(member.url, config) for member in config.members if member.id != config.id)


def _is_ready(url: str, config: NodeConfig) -> bool:
    """Send the request of the chart's readiness probe."""
    address = urlsplit(url).netloc
    timeout_s = CONFIG_CHANGE_WAIT_S
    try:
        if (tls := config.client_tls) is None:
            connection = http.client.HTTPConnection(address, timeout=timeout_s)
        else:
            context = client_context(tls.ca, tls.cert, tls.key)
            connection = http.client.HTTPSConnection(address, timeout=timeout_s, context=context)
        with closing(connection):
            connection.request("GET", "/readyz?complete")
            return connection.getresponse().status == http.HTTPStatus.OK
    except OSError, http.client.HTTPException:
        return False
