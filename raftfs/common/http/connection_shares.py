"""Keeps one token from occupying all connections of a server with long transfers."""

from collections import Counter

from raftfs.errors import Overloaded


class ConnectionShares:
    """Counts the HTTP requests in progress for each owner, such as a token or a share link."""

    def __init__(self, owner_requests_max: int) -> None:
        self._owner_requests_max = owner_requests_max
        self._requests = Counter[str]()

    def acquire(self, owner: str) -> None:
        """Raises Overloaded. Its message does not name the owner, which may be a secret."""
        if self._requests[owner] >= self._owner_requests_max:
            raise Overloaded(
                f"this server is handling {self._owner_requests_max} requests with the same credentials, which is the "
                "limit: try again later, or give each application its own token",
                outcome="not_applied",
                retry_after_s=1.0,
            )
        self._requests[owner] += 1

    def release(self, owner: str) -> None:
        self._requests[owner] -= 1
        if not self._requests[owner]:
            del self._requests[owner]
