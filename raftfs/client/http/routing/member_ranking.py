"""Ranks the members by the latency of a client's own reads, without sending any requests for that purpose."""

from collections import deque
from collections.abc import Mapping
from typing import Final

_SAMPLES: Final = 4  # a member's latency is the lowest of this many, so one slow read does not displace it
_PREFERENCE_FACTOR: Final = 1.5  # another member must be this many times as fast as the preferred one
_RETRIAL_FACTOR: Final = 200  # trying a slower member again adds at most 1/200 to the time spent on reads


class MemberRanking:
    """Chooses the member with the lowest latency, and occasionally another one, whose latency may have changed.

    ``round_trips_s`` has the first estimate for each member's URL. ``preferred`` wins unless it is clearly slower.
    """

    def __init__(self, round_trips_s: Mapping[str, float], preferred: str | None = None) -> None:
        self._preferred = preferred
        self._samples_s = {url: deque([seconds], _SAMPLES) for url, seconds in round_trips_s.items()}
        self._unmeasured = set(round_trips_s)
        self._spent_s = 0.0  # the sum of all measured latencies
        # The value of ``_spent_s`` at which each member is tried again.
        self._retrial_s = {url: _RETRIAL_FACTOR * seconds for url, seconds in round_trips_s.items()}

    def __repr__(self) -> str:
        return f"<MemberRanking of {', '.join(sorted(self._samples_s, key=self._score))}>"

    def choose(self) -> str:
        # A single slow sample, such as the first read on a new connection, would displace it for hundreds of reads.
        if self._preferred in self._samples_s and len(self._samples_s[self._preferred]) < _SAMPLES:
            return self._preferred
        for url, retrial_s in self._retrial_s.items():
            if retrial_s < self._spent_s:
                self._postpone_retrial(url)
                return url
        return min(self._samples_s, key=self._score)

    def record(self, url: str, latency_s: float) -> None:
        if (samples_s := self._samples_s.get(url)) is not None:
            if url in self._unmeasured:  # the estimate omits the round trip between a follower and the leader
                self._unmeasured.remove(url)
                samples_s.clear()
            samples_s.append(latency_s)
            self._spent_s += latency_s
            self._postpone_retrial(url)

    def remove(self, url: str) -> None:
        """Stop choosing a member. At least one other member must remain."""
        self._samples_s.pop(url, None)
        self._retrial_s.pop(url, None)

    def _postpone_retrial(self, url: str) -> None:
        self._retrial_s[url] = self._spent_s + _RETRIAL_FACTOR * self._samples_s[url][-1]

    def _score(self, url: str) -> float:
        return min(self._samples_s[url]) / (_PREFERENCE_FACTOR if url == self._preferred else 1.0)
