"""Keeps a test that uses the pytest fixtures away from the developer's own cluster.

The fixtures change the environment, but a client that was created earlier, such as at import, has already read it. Such
a client is not redirected, because its token, open files and leases belong to the other cluster. Its requests fail
instead, for the duration of the test.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from raftfs.errors import ConfigError


@dataclass
class _Isolation:
    is_enforced: bool = False  # a test that uses the fixtures is running
    test_urls: frozenset[str] = frozenset()  # of the test cluster, while the environment points to it


ISOLATION = _Isolation()
"""Only ``raftfs.pytest_plugin`` changes this."""


class ImplicitEndpoints(tuple[str, ...]):
    """Endpoints that come from the environment, a saved connection or the default. The type travels with a client's
    options, so copies of the client are isolated too."""

    is_test_cluster = False  # decided when they are looked up: an earlier client of the same URL has other credentials
    _pickled_in_test_by: int | None = None  # a process ID; the test's worker processes do not know of the test

    @property
    def is_blocked(self) -> bool:
        if self._pickled_in_test_by is not None and self._pickled_in_test_by != os.getpid():
            return True
        return ISOLATION.is_enforced and not self.is_test_cluster

    def __getstate__(self) -> dict[str, Any]:
        if self.is_blocked:
            return {"_pickled_in_test_by": self._pickled_in_test_by or os.getpid()}
        return {"is_test_cluster": self.is_test_cluster}


def mark_as_implicit(urls: Iterable[str]) -> ImplicitEndpoints:
    endpoints = ImplicitEndpoints(urls)
    endpoints.is_test_cluster = ISOLATION.test_urls.issuperset(endpoints)
    return endpoints


def require_not_blocked(endpoints: tuple[str, ...], *, is_write: bool) -> None:
    """Raise ConfigError if a test must not send a request to these endpoints."""
    if isinstance(endpoints, ImplicitEndpoints) and endpoints.is_blocked:
        raise ConfigError(
            f"this test uses raftfs's pytest fixtures, but the client took {', '.join(endpoints)} from your own "
            "environment or saved connections, for example at import: replace the client with the fixture, as in "
            "monkeypatch.setattr(app, 'fs', raftfs_store), or create it during the test",
            outcome="not_applied" if is_write else None,
        )
