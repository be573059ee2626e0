"""The ways in which a step can go wrong."""


class Difference(Exception):
    """The store did something that the model does not allow. Shrinking preserves ``kind``."""

    def __init__(self, kind: str, detail: str) -> None:
        super().__init__(f"{kind}: {detail}")
        self.kind = kind


class Unavailable(Exception):
    """An interface reported that it could not reach the cluster in time, which is allowed during a fault."""

    def __init__(self, detail: str, *, may_be_applied: bool) -> None:
        super().__init__(detail)
        self.may_be_applied = may_be_applied


def expect_content(what: str, found: bytes | None, *allowed: bytes | None) -> None:
    """Raise Difference unless ``found`` is one of ``allowed``. None stands for a missing file."""
    if found in allowed:
        return
    detail = f"{what} has {_describe(found)}, expected {' or '.join(map(_describe, allowed))}"
    if found and allowed[0]:
        pairs = enumerate(zip(found, allowed[0], strict=False))
        offset = next((offset for offset, (one, other) in pairs if one != other), min(len(found), len(allowed[0])))
        detail += f"; they differ from offset {offset}"
    raise Difference("wrong content", detail)


def _describe(content: bytes | None) -> str:
    if content is None:
        return "no file"
    return f"{len(content)} bytes ({content[:6].hex()})"
