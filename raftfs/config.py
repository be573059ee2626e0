"""Checks the values of a configuration with pydantic, which says what is wrong with them, and accepts them as people
and programs write them: a path may be a text, and a table a dict.

The keys are in ``raftfs.settings``.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache, partial, reduce
from operator import or_
from types import GenericAlias
from typing import TYPE_CHECKING, Annotated, Any, Final, TypeVar, get_args, get_origin

from msgspec import NODEFAULT
from msgspec.structs import FieldInfo, asdict, fields, force_setattr
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    TypeAdapter,
    ValidationError,
    create_model,
)

from raftfs.errors import ConfigError as ConfigError
from raftfs.models.validation import wrong_fields
from raftfs.net.addresses import in_the_clear as in_the_clear
from raftfs.net.addresses import is_loopback as is_loopback
from raftfs.net.addresses import split_address as split_address
from raftfs.settings import AuthConfig as AuthConfig
from raftfs.settings import ClientTLS as ClientTLS
from raftfs.settings import FrontendSettings, LogLevel, NodeSettings, Table
from raftfs.settings import FrontendTLS as FrontendTLS
from raftfs.settings import MemberConfig as MemberConfig
from raftfs.settings import NodesTLS as NodesTLS
from raftfs.settings import PeerTLS as PeerTLS
from raftfs.settings import RaftTimes as RaftTimes

T = TypeVar("T", bound=Table)

_BOUNDS: Final = ("ge", "gt", "le", "min_length", "max_length")


class NodeConfig(NodeSettings, frozen=True, kw_only=True):
    """Configuration of a node, created in Python code instead of a TOML file."""

    if TYPE_CHECKING:
        members: list[MemberConfig] | Any  # the constructor also accepts dicts, and converts them

    def __post_init__(self) -> None:
        _convert(self, NodeSettings)


class FrontendConfig(FrontendSettings, frozen=True, kw_only=True):
    """Configuration of a frontend, created in Python code instead of a TOML file."""

    def __post_init__(self) -> None:
        _convert(self, FrontendSettings)


def _convert(given: Table, kind: type[Table]) -> None:
    """Replace the values of a table by those that its keys have after the check. Raises ValueError."""
    for name, value in asdict(checked(kind, asdict(given), ValueError)).items():
        force_setattr(given, name, value)


def checked(kind: type[T], values: Mapping[str, object], refuse: Callable[[str], Exception]) -> T:
    """Return a table with these values. Raises what ``refuse`` makes of a text that names the keys and the mistakes."""
    try:
        found: T = _adapter(kind).validate_python(values)
    except ValidationError as error:
        raise refuse(_misplaced_key(error, model(kind)) or wrong_fields(error, model(kind))) from None
    return found


@cache
def _adapter(kind: type[Table]) -> TypeAdapter[Any]:
    return TypeAdapter(_type(kind))


@cache
def model(kind: type[Table]) -> type[BaseModel]:
    """Return a pydantic model with the keys of a table."""
    keys: dict[str, Any] = {field.name: (_type(field.type), _default(field)) for field in fields(kind)}
    return create_model(kind.__name__, __config__=ConfigDict(extra="forbid", validate_default=True), **keys)


def _default(field: FieldInfo) -> Any:
    """Return the default of a key as pydantic takes it: ``...`` for none."""
    if field.required:
        return ...
    value = field.default if field.default_factory is NODEFAULT else field.default_factory()
    return _as_dict(value)


def _type(hint: Any) -> Any:
    """Return the type of a value for pydantic, for one that msgspec understands."""
    if isinstance(hint, type) and issubclass(hint, Table):
        return Annotated[model(hint), BeforeValidator(_as_dict), AfterValidator(partial(_made, hint))]
    if get_origin(hint) is Annotated:
        kind, meta = get_args(hint)
        bounds = {name: value for name in _BOUNDS if (value := getattr(meta, name)) is not None}
        if meta.pattern is not None:
            bounds["pattern"] = meta.pattern.replace(r"\Z", "$")  # the same in the regular expressions of pydantic
        if hint == LogLevel:
            return Annotated[str, BeforeValidator(_upper), Field(**bounds)]
        return Annotated[_type(kind), Field(**bounds)]
    if get_origin(hint) is list:
        return GenericAlias(list, _type(get_args(hint)[0]))
    return reduce(or_, map(_type, parts)) if (parts := get_args(hint)) else hint


def _made(kind: type[Table], found: BaseModel) -> Table:
    return kind(**dict(found))


def _as_dict(value: Any) -> Any:
    return asdict(value) if isinstance(value, Table) else value


def _upper(value: Any) -> Any:
    return value.upper() if isinstance(value, str) else value


def _misplaced_key(error: ValidationError, kind: type[BaseModel]) -> str | None:
    """Return a message about the first top-level key of ``kind`` that stands inside a table, or None if there is none.
    In TOML, all lines below the head of a table belong to that table."""
    for one in error.errors():
        table, *rest = one["loc"] or [""]
        if one["type"] == "extra_forbidden" and rest and rest[-1] in kind.model_fields:
            head = f"[[{table}]]" if isinstance(rest[0], int) else f"[{table}]"
            return (
                f"{rest[-1]} comes after {head}, so TOML treats it as part of that table: move it above the first "
                "table header"
            )
    return None
