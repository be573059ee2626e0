"""Logging of the headers, query parameters, form fields and XML elements that the gateway ignores."""

import logging
from collections import defaultdict
from typing import Final, Literal

log = logging.getLogger(__name__)

S3_IGNORED_NAMES_MAX: Final = 256  # ignored headers, parameters or fields that a gateway logs, of each kind

NameKind = Literal["header", "query parameter", "form field", "XML element"]

_NAME_LENGTH_MAX: Final = 100
_logged_names: Final = defaultdict[NameKind, set[str]](set)


def log_ignored(kind: NameKind, name: str, where: str) -> None:
    """Log an ignored name once per process. ``where`` is the operation or the parent element."""
    logged, name = _logged_names[kind], name[:_NAME_LENGTH_MAX]
    if name in logged or len(logged) >= S3_IGNORED_NAMES_MAX:
        return
    logged.add(name)
    log.info("ignoring the %s %r in %s; each name is logged only once", kind, name, where)
    if len(logged) == S3_IGNORED_NAMES_MAX:
        log.warning("%d ignored %ss have been logged; no more will be logged", S3_IGNORED_NAMES_MAX, kind)
