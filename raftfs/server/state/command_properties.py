"""The properties that every command declares, from which the leader and the state machine derive how they treat it.

No property has a default, because a default would let a new command pass unchecked. A transaction has the properties of
its operations in addition to its own. Permissions are in ``service.command_permissions``, to be audited together.
"""

from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import cache
from typing import Any, ClassVar, NamedTuple, get_args, get_type_hints

import msgspec


class Weight(Enum):
    """How long a command may take to apply; see ``service.command_weights``."""

    LIGHT = auto()  # joins any log entry
    MODERATE = auto()  # usually quick, and so frequent that one entry each would cost throughput
    HEAVY = auto()  # shares its entry only with light commands
    BY_SOURCE = auto()  # heavy if its source is a directory, and otherwise light
    BY_KEYS = auto()  # light for one current object, and otherwise moderate for each key


class Space(Enum):
    """What a command needs in order to be accepted while disks are full; see ``service.cluster.disk_capacity``."""

    NONE = auto()  # it frees space, is needed to do so safely or to withdraw access, or references stored data
    RESERVE = auto()  # a deletion, which takes space until its history is pruned
    FOR_INLINE_DATA = auto()  # free space, unless its bytes are already stored in an upload
    FREE = auto()


class Changes(Enum):
    """What a command changes that others keep a copy of, and would not notice from the events of the tree."""

    DATA = auto()  # nothing of that kind: files, uploads, leases, reports, and records that expire in a copy, too
    VERSIONS = auto()  # the histories of ``changed_histories``, which replicators and backups must compare again
    CONFIGURATION = auto()  # what ``recovery.exports`` reads
    BUCKET_CACHE = auto()  # the configuration, and also what ``service.bucket_cache`` holds


class Standby(Enum):
    """Whether a standby cluster accepts a client's command; see ``files.standby``."""

    ACCEPTS = auto()
    PROTECTS_ENTRY = auto()  # rejected if one of ``changed_paths`` is replicated
    PROTECTS_TREE = auto()  # also rejected if a replicated path is below one of them


class Properties(NamedTuple):
    weight: Weight
    space: Space
    changes: Changes
    standby: Standby
    since: int  # the data format that added the command


class Added(NamedTuple):
    """Annotates a field that the data format ``since`` added to an older type. A value other than the default requires
    that format, because an older release would ignore the field.

    An unused field is left out of request fingerprints and stored records, so that they stay the same across an
    upgrade. ``always_encoded`` is for the fields that a release has already put there.
    """

    since: int
    always_encoded: bool = False


class AddedField(NamedTuple):
    name: str
    default: Any
    added: Added


class BaseCommand(msgspec.Struct, frozen=True, array_like=True):
    properties: ClassVar[Properties]

    def changed_paths(self) -> tuple[str, ...]:
        """Return the paths that ``Standby`` refers to. Override this unless that is just the field ``path``."""
        return (self.path,)  # type: ignore[attr-defined]

    def changed_histories(self) -> tuple[str, ...]:
        """Return the paths that ``Changes.VERSIONS`` refers to."""
        return self.changed_paths()


def declare[C: BaseCommand](
    weight: Weight, space: Space, changes: Changes, standby: Standby, *, since: int
) -> Callable[[type[C]], type[C]]:
    """Return the decorator that gives a command its properties."""

    def decorate(kind: type[C]) -> type[C]:
        kind.properties = Properties(weight, space, changes, standby, since)
        return kind

    return decorate


def declared_commands() -> list[type[BaseCommand]]:
    """Return all types of commands. Raises TypeError if one is not completely declared."""
    kinds = BaseCommand.__subclasses__()
    for kind in kinds:
        check_declaration(kind)
    return kinds


def check_declaration(kind: type[BaseCommand]) -> None:
    if "properties" not in vars(kind):
        raise TypeError(f"the command {kind.__name__} lacks the decorator @declare")
    has_paths = "path" in kind.__struct_fields__ or "changed_paths" in vars(kind)
    needs_paths = kind.properties.standby is not Standby.ACCEPTS or kind.properties.changes is Changes.VERSIONS
    if needs_paths and not has_paths:
        raise TypeError(f"the command {kind.__name__} has no field path, so it must override changed_paths")


@cache
def added_fields(kind: type[msgspec.Struct]) -> list[AddedField]:
    """Return the fields that later formats added to a type, in their order."""
    annotations = get_type_hints(kind, include_extras=True)
    found = []
    for field in msgspec.structs.fields(kind):
        for note in getattr(annotations[field.name], "__metadata__", ()):
            if not isinstance(note, Added):
                continue
            has_factory = field.default_factory is not msgspec.NODEFAULT
            default = field.default_factory() if has_factory else field.default
            found.append(AddedField(field.name, default, note))
    return found


def record_types_in(annotation: object) -> Iterator[type[msgspec.Struct]]:
    """Yield the types of records that a value with this annotation can be or contain, at any depth."""
    if isinstance(annotation, type) and issubclass(annotation, msgspec.Struct):
        yield annotation
        for field in msgspec.structs.fields(annotation):
            yield from record_types_in(field.type)
    for argument in get_args(annotation):
        yield from record_types_in(argument)


@cache
def fields_with_nested_additions(kind: type[msgspec.Struct]) -> list[str]:
    """Return the fields that can contain a record with added fields."""
    return [field.name for field in msgspec.structs.fields(kind) if any(map(added_fields, record_types_in(field.type)))]
