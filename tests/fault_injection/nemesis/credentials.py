"""The certificates and the root token of a run with TLS and access control."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftfs import limits
from raftfs.common.net import certificates
from raftfs.common.net.tls import client_context
from raftfs.common.net.tokens import digest_of, read_or_create_token
from tests.fault_injection.nemesis.schedule import CLOCK_STEPS_S
from tests.fault_injection.overrides import override

_BACKDATED_S: Final = limits.CERTIFICATE_SKEW_S - min(CLOCK_STEPS_S)
"""A node whose clock is set back must still accept the certificates."""


class Credentials:
    """Creates a CA in ``directory``, and a certificate for each server in ``addresses``."""

    def __init__(self, directory: Path, addresses: Mapping[str, str]) -> None:
        directory.mkdir(exist_ok=True)
        self._directory = directory
        override(certificates, CERTIFICATE_SKEW_S=_BACKDATED_S)
        try:
            self.ca = certificates.make_ca(directory)
            for name, address in addresses.items():
                certificates.issue(directory, name, hosts=[address])
        finally:
            override(certificates, CERTIFICATE_SKEW_S=limits.CERTIFICATE_SKEW_S)
        self.tls = client_context(self.ca)
        self.token_file = directory / "token"
        self.root_token = read_or_create_token(self.token_file)

    def node_settings(self, name: str, frontends: list[str]) -> dict[str, Any]:
        digest = digest_of(self.root_token)
        assert digest is not None
        files = self._files(name)
        return {"peer_tls": files, "client_tls": files, "auth": {"root_tokens": [digest.hex()], "frontends": frontends}}

    def frontend_settings(self, name: str) -> dict[str, Any]:
        files = self._files(name)
        return {"tls": files, "nodes_tls": files}

    def _files(self, name: str) -> dict[str, str]:
        stem = self._directory / name
        return {"cert": f"{stem}.crt", "key": f"{stem}.key", "ca": str(self.ca)}
