"""Rules for which file attributes survive a change of contents or metadata (docs/reference/attributes.md).

Attributes are stored as metadata (``raftfs.common.disk.file_attributes``). The rules are applied here so that they hold
for every interface. They are part of the data format, as are the functions that parse and convert the values.
"""

import stat
from collections.abc import Mapping

from raftfs.common.disk import file_attributes as attributes
from raftfs.common.disk.file_attributes import CTIME, GID, MODE, MTIME, SYMLINK_TYPE, UID
from raftfs.compatibility.formats import Since
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow


def without_stale_ctime(metadata: Mapping[str, str], version: int) -> dict[str, str]:
    """Return the metadata without its ctime attribute, unless the data format ``version`` predates that rule."""
    return {name: value for name, value in metadata.items() if name != CTIME or version < Since.DROP_STALE_TIMES}


def metadata_after_append(metadata: Mapping[str, str], version: int) -> dict[str, str]:
    """Return the metadata without the attributes that an append invalidates. ``version``: the active format."""
    if version >= Since.INHERIT_OWNER:
        return attributes.for_new_contents(metadata)
    outdated = (CTIME, MTIME) if version >= Since.DROP_STALE_TIMES else ()
    return {name: value for name, value in metadata.items() if name not in outdated}


def is_modified_by_old_mount(metadata: Mapping[str, str], old: VersionRow) -> bool:
    """Mounts of releases before format 6 mark a modification in place by leaving a random metadata value unchanged."""
    mark = metadata.get(attributes.MOUNT_MARK)
    return mark is not None and mark == namespace.decode_record(old.metadata).metadata.get(attributes.MOUNT_MARK)


def metadata_after_write(given: dict[str, str], content_type: str | None, old: VersionRow | None) -> dict[str, str]:
    """Return the metadata ``given`` plus the attributes inherited from the overwritten file ``old``, if any. Only valid
    values are inherited, so an application's own use of these keys does not survive a write."""
    wants_execution = given.get(MODE) == attributes.EXECUTABLE
    metadata = given | {MODE: attributes.mode_text(attributes.EXECUTABLE_MODE)} if wants_execution else given
    if old is None or old.metadata is None:
        return metadata
    if not wants_execution and all(name in given for name in (UID, GID, MODE)):  # nothing is left to inherit
        return metadata
    before = namespace.decode_record(old.metadata).metadata
    found = attributes.read_attributes(before)
    owners = ((UID, found.uid), (GID, found.gid))
    inherited = {name: before[name] for name, number in owners if number is not None and name not in given}
    is_regular = SYMLINK_TYPE not in (content_type, old.content_type)
    if found.mode is not None and is_regular and stat.S_IFMT(found.mode) in (0, stat.S_IFREG):
        if wants_execution:
            inherited |= attributes.executable_mode(before)
        elif MODE not in given:
            inherited[MODE] = before[MODE]
    # New contents must not run with the privileges of an owner that the writer did not specify.
    return attributes.without_privileges(metadata | inherited) if inherited else metadata
