"""The server of ``raftfs serve``: a node in this process, and an S3 gateway in a child process, on another CPU core.

The gateway starts only when the store matches the desired state, so its health URLs cannot succeed any earlier.
"""

import asyncio
import logging
import os
import signal
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

from raftfs.client import AsyncClient
from raftfs.client.connections import Connection
from raftfs.client.options import Options, create_client_ignoring_env
from raftfs.common.backoff import Backoff
from raftfs.common.disk import fsync
from raftfs.common.net.addresses import in_the_clear, split_listen_address
from raftfs.common.net.tokens import digest_of, make_token, read_token
from raftfs.common.thread_pool import to_thread
from raftfs.config import NodeConfig
from raftfs.errors import ConfigError, RaftfsError
from raftfs.server.node import Node
from raftfs.testing.processes import raftfs_command, raftfs_environment
from raftfs_cli.provisioning.apply_file import ApplyFile
from raftfs_cli.provisioning.connection_file import save_automatically
from raftfs_cli.provisioning.reconciler import TEMPORARY_ERRORS, Change, Reconciler
from raftfs_cli.provisioning.revoked_secrets import SecretRecord
from raftfs_cli.terminal import exit_codes

log = logging.getLogger("raftfs.serve")

_LOOPBACK_BY_WILDCARD: Final = {None: "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "[::1]"}
_REQUEST_S_MAX: Final = 5.0
_RETRY_S_MIN: Final = 0.25
_RETRY_S_MAX: Final = 5.0
_GATEWAY_STOP_S_MAX: Final = 15.0


@dataclass(frozen=True)
class StoreDirectory:
    """The directory of ``raftfs serve``."""

    path: Path

    @property
    def token_file(self) -> Path:
        """Holds a root token, which the gateway and the set-up use."""
        return self.path / "token"

    @property
    def key_id_file(self) -> Path:
        """Holds the ID of the key from the environment, if any."""
        return self.path / "s3-key-id"

    @property
    def secret_record_file(self) -> Path:
        """See ``SecretRecord``."""
        return self.path / "accepted-secrets"

    def load_or_create_root_token(self) -> str:
        """Return the SHA-256 digest of the root token. Raises ConfigError and OSError."""
        if (self.path / "node.json").exists():
            raise ConfigError(
                f"{self.path} is the data_dir of a node: start it with `raftfs node run`, or choose another --dir"
            )
        if (self.path / ".minio.sys").exists():
            raise ConfigError(
                f"{self.path} holds MinIO's data, which raftfs cannot read: use a new directory or volume, and copy "
                "the objects with `mc mirror`"
            )
        if not self.token_file.exists():
            fsync.make_directory(self.path)
            fsync.write_durably(self.token_file, f"{make_token()}\n".encode())
        digest = digest_of(read_token(f"@{self.token_file}"))
        assert digest is not None
        return digest.hex()

    def single_node_config(self, listen: str, peer: str, s3_url: str | None = None) -> NodeConfig:
        """The member's addresses are on loopback, so the machine's IP address and host name can change."""
        keys = {
            "id": "n1",
            "cluster_id": "raftfs",
            "data_dir": self.path / "data",
            "client_listen": listen,
            "members": [{"id": "n1", "peer": peer, "url": _local_url(listen)}],
            "insecure": True,
            "auth": {"root_tokens": [self.load_or_create_root_token()]},
            "s3_url": s3_url,
        }
        return NodeConfig.from_keys(keys, ConfigError)

    def load_node_config(self, path: Path, s3_url: str | None = None) -> NodeConfig:
        config = NodeConfig.load(path, s3_url=s3_url)
        digest = self.load_or_create_root_token()
        if config.auth is None or digest not in config.auth.root_tokens:
            raise ConfigError(
                f'configuration {path}: [auth] root_tokens must contain "{digest}", the hash of {self.token_file}. '
                "In a cluster, use the same token file and the same root_tokens on all nodes"
            )
        if config.client_tls is not None and config.client_tls.require_client_cert:
            raise ConfigError(f"configuration {path}: with require_client_cert, use `raftfs node run` and `s3 run`")
        if (self.path / "data").exists() and config.data_dir.resolve() != (self.path / "data").resolve():
            raise ConfigError(f'configuration {path}: data_dir must be "{self.path / "data"}", which has the data')
        return config


def _local_url(listen: str) -> str:
    """Return the URL at which this machine can send a token to an HTTP port without TLS."""
    host, port = split_listen_address(listen)
    url = f"http://{_LOOPBACK_BY_WILDCARD[host]}:{port}" if host in _LOOPBACK_BY_WILDCARD else f"http://{listen}"
    if in_the_clear(url):
        raise ConfigError(f"the S3 gateway cannot send its token to {listen} without TLS: listen on 0.0.0.0:{port}")
    return url


class StandaloneServer:
    """``key_id`` names the key in ``wanted`` that came from the environment. ``is_alone``: the configuration cannot
    reach other members. ``gateway_options`` are passed to ``raftfs s3 run``."""

    def __init__(
        self,
        directory: StoreDirectory,
        config: NodeConfig,
        wanted: ApplyFile,
        *,
        key_id: str | None,
        is_alone: bool,
        gateway_options: Sequence[str],
    ) -> None:
        self._directory, self._wanted, self._key_id, self._is_alone = directory, wanted, key_id, is_alone
        self._node, self._gateway_options = Node(config), gateway_options
        url = config.me.url if config.client_tls else _local_url(config.client_address)
        ca = str(config.client_tls.ca) if config.client_tls else None
        self._options = Options((url,), deadline_s=_REQUEST_S_MAX, ca=ca, token=f"@{directory.token_file}")
        self._gateway: asyncio.subprocess.Process | None = None
        self._secrets = SecretRecord(directory.secret_record_file, wanted)
        self.loading = True

    async def __aenter__(self) -> Self:
        if self._is_first_start():
            self._secrets.clear()
        await self._node.__aenter__()
        self.loading = False
        return self

    def _is_first_start(self) -> bool:
        if self._is_alone:
            return not (self._node.config.data_dir / "node.json").exists()
        # A member that has lost its data gets it back from the others, so its record remains valid.
        directory = self._directory
        traces = (directory.secret_record_file, directory.key_id_file, directory.path / "data")
        return not any(path.exists() for path in traces)

    async def __aexit__(self, *_: object) -> None:
        try:
            await self._stop_gateway()  # first, so that its requests can finish
        finally:
            await self._node.__aexit__()

    def describe(self) -> str:
        return "starting" if self.loading else self._node.describe()

    def reload(self) -> None:
        self._node.reload()
        self._signal_gateway(signal.SIGHUP)

    async def wait(self) -> None:
        """Set up the store and start the gateway. Raise an error as soon as the node or the gateway fails."""
        tasks = [asyncio.create_task(self._node.wait()), asyncio.create_task(self._set_up_and_run_gateway())]
        try:
            await next(asyncio.as_completed(tasks))
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _set_up_and_run_gateway(self) -> None:
        async with create_client_ignoring_env(AsyncClient, self._options) as client:
            await self._set_up_until_done(client)
        await self._save_connection()
        arguments = ["s3", "run", "--exit-with-stdin", "--endpoint", self._options.endpoints[0]]
        arguments += [f"--token={self._options.token}", *([f"--ca={self._options.ca}"] if self._options.ca else [])]
        # The gateway must get neither another client's credentials nor the right to speak to systemd.
        hidden = ("RAFTFS_", "NOTIFY_SOCKET", "WATCHDOG_")
        environment = {name: value for name, value in raftfs_environment().items() if not name.startswith(hidden)}
        environment["RAFTFS_NODE_DATA_DIR"] = str(self._node.config.data_dir)
        self._gateway = await asyncio.create_subprocess_exec(
            *raftfs_command(),
            *arguments,
            *self._gateway_options,
            stdin=asyncio.subprocess.PIPE,
            env=environment,
            start_new_session=True,  # Ctrl-C reaches only this process, which then stops both in order
        )
        log.info("set-up complete; starting the S3 gateway (pid %d)", self._gateway.pid)
        log.info("dashboard: %s/ (the token is in %s)", self._options.endpoints[0], self._directory.token_file)
        code = await self._gateway.wait()
        reason = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
        raise (ConfigError if code == exit_codes.USAGE else RaftfsError)(f"the S3 gateway {reason}; see the log above")

    async def _save_connection(self) -> None:
        options = self._options
        ca = None if options.ca is None else os.path.abspath(options.ca)
        local = Connection("local", options.endpoints, ca=ca, token=options.token, saved_by="raftfs serve")
        if await to_thread(save_automatically, local):
            log.info("saved as the connection local: try `raftfs ls local:/`")

    async def _set_up_until_done(self, client: AsyncClient) -> None:
        """The node keeps running after an error: the cluster may need its vote, and the operator its HTTP API."""
        backoff = Backoff(_RETRY_S_MIN, _RETRY_S_MAX)
        while True:
            try:
                await self._register_addresses(client)
                return await self._apply_desired_state(client)
            except ConfigError:
                raise
            except TEMPORARY_ERRORS as error:
                log.warning("S3 is not available yet; waiting for the cluster: %s", error.detail)
            except (RaftfsError, OSError) as error:
                log.error("S3 is not available, because the set-up failed; retrying: %s", error)
            await backoff.sleep()

    async def _apply_desired_state(self, client: AsyncClient) -> None:
        file = self._directory.key_id_file
        previous_id = file.read_text() if file.exists() else ""
        is_new_key = previous_id != (self._key_id or "")
        await self._secrets.replace_if_lost(client, self._key_id if is_new_key else None)
        await self._secrets.add_accepted(client)
        if is_new_key:
            await self._revoke_previous_key(client, previous_id)
        wanted = await self._secrets.without_revoked(client)
        try:
            await Reconciler(client, _log_change).apply(wanted)
        except RaftfsError:
            await self._secrets.add_accepted(client)  # they can be revoked before the next attempt
            raise
        await self._secrets.add_accepted(client)

    async def _register_addresses(self, client: AsyncClient) -> None:
        """Update the addresses of an only member, at which new members will have to reach it."""
        me, members = self._node.config.me, (await client.admin.cluster.status()).members
        if len(members) > 1 and self._is_alone:
            raise ConfigError(f"this node is one of {len(members)} members: start it with --config")
        if len(members) == 1 and (members[0].peer, members[0].url) != (me.peer, me.url.rstrip("/")):
            await client.admin.cluster.move(me.id, me.peer, me.url)

    async def _revoke_previous_key(self, client: AsyncClient, previous: str) -> None:
        """Someone who changes the key ID in the environment expects the old key to stop working, even if the rest of
        the set-up fails. An ID is recorded before its key is created, so that a crash cannot leave a key behind."""
        is_wanted = any(key.id == previous for key in self._wanted.keys)
        if not is_wanted and any(token.s3 and token.name == previous for token in await client.admin.tokens.list()):
            await self._secrets.allow_renaming(client, previous)
            await client.admin.tokens.revoke(previous)
            _log_change(Change(f"key {previous}", "revoke"))
        fsync.write_durably(self._directory.key_id_file, (self._key_id or "").encode())

    def _signal_gateway(self, number: int) -> None:
        if self._gateway is not None and self._gateway.returncode is None:
            with suppress(ProcessLookupError):
                os.kill(self._gateway.pid, number)

    async def _stop_gateway(self) -> None:
        if self._gateway is None:
            return
        self._signal_gateway(signal.SIGTERM)
        try:
            await asyncio.wait_for(self._gateway.wait(), _GATEWAY_STOP_S_MAX)
        except TimeoutError:
            self._signal_gateway(signal.SIGKILL)
            await self._gateway.wait()


def _log_change(change: Change) -> None:
    log.info("%s: %s", change.target, change.action)
