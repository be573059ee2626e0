"""The effect of a bucket's lifecycle rules on one object or multipart upload."""

import time
from collections.abc import Iterable, Mapping
from typing import Final
from urllib.parse import quote

from raftfs.common import lifecycle_rules
from raftfs.common.http.response import http_date
from raftfs.interfaces.s3.protocol.lifecycle import DAY_S
from raftfs.models.lifecycle import LifecycleRule


class BucketLifecycle:
    """The enabled rules of a bucket, as of their ``version``. ``day_s`` is the length of a day in them."""

    def __init__(self, version: int = 0, rules: Iterable[LifecycleRule] = (), day_s: int = DAY_S) -> None:
        enabled = [rule for rule in rules if rule.enabled]
        self.version = version
        self._upload_ages_s = [(rule.prefix, rule.abort_uploads_s) for rule in enabled if rule.abort_uploads_s]
        # Test suites that shorten the day expect calendar days in the header all the same.
        self._rules = [
            rule.model_copy(update={"expire_s": rule.expire_s and rule.expire_s * DAY_S // day_s}) for rule in enabled
        ]

    def expiration_header(
        self, key: str, size: int, metadata: Mapping[str, str], written_ms: int | None = None
    ) -> dict[str, str]:
        """Return the ``x-amz-expiration`` header of a current object, or no header if no rule expires it.
        ``written_ms`` defaults to now."""
        if not self._rules or key.endswith("/"):
            return {}
        key, written_ms = key.removeprefix("/"), _now_ms() if written_ms is None else written_ms
        times = [
            (ms, rule.id)
            for rule in self._rules
            if lifecycle_rules.matches(rule, key, size, metadata)
            and (ms := lifecycle_rules.expires_ms(rule, written_ms)) is not None
        ]
        if not times:
            return {}
        ms, id = min(times)
        return {"x-amz-expiration": f'expiry-date="{http_date(ms // 1000)}", rule-id="{quote(id)}"'}

    def aborts_upload(self, key: str, created_ms: int) -> bool:
        """Return True if a rule has aborted a multipart upload by now."""
        key, age_ms = key.removeprefix("/"), _now_ms() - created_ms
        return any(key.startswith(prefix) and age_ms >= age_s * 1000 for prefix, age_s in self._upload_ages_s)


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


NO_LIFECYCLE: Final = BucketLifecycle()
