"""A command cannot be added without deciding its properties, its handler, and whether object lock concerns it."""

import subprocess
import sys
from contextlib import closing
from typing import get_args

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.command_properties import BaseCommand, Standby, added_fields
from tests.fault_injection.simulation.planted.handler_table import handlers_of

COMMANDS = get_args(c.Command)
NEW_COMMAND = """
from raftfs.server.state.command_properties import *

{decorator}
class Stamp(BaseCommand, frozen=True, tag="Stamp"):
    name: str

declared_commands()
"""


@pytest.fixture
def machine(tmp_path):
    with closing(StateMachine(tmp_path / "state.db")) as opened:
        yield opened


@pytest.mark.parametrize(
    ("decorator", "message"),
    [
        ("", "lacks the decorator @declare"),
        ("@declare(Weight.LIGHT, Space.NONE, Changes.DATA, since=7)", "missing 1 required positional argument"),
        ("@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.PROTECTS_TREE, since=7)", "override changed_paths"),
    ],
    ids=["no declaration", "missing property", "no paths"],
)
def test_incomplete_declaration_is_an_error(decorator, message):
    program = NEW_COMMAND.format(decorator=decorator)
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False)
    assert message in done.stderr


def test_added_fields_come_last_in_the_order_of_their_formats():
    for kind in COMMANDS:
        added = added_fields(kind)
        names = kind.__struct_fields__
        assert tuple(field.name for field in added) == names[len(names) - len(added) :]
        formats = [field.added.since for field in added]
        assert formats == sorted(formats)
        assert all(since > kind.properties.since for since in formats)


def test_every_command_has_a_handler(machine):
    assert handlers_of(machine).keys() == set(COMMANDS)


def test_object_lock_guards_every_command_that_changes_files(machine):
    changing = {kind for kind in COMMANDS if kind.properties.standby is not Standby.ACCEPTS}
    assert changing - machine._parts.object_lock.checks().keys() == {
        c.MakeDirectory,  # replaces nothing
        c.ImportDirectory,
        c.DeleteKeys,  # these two consist of guarded steps
        c.PutDirectoryKey,
        c.ConfigureBucket,  # becomes a guarded SetMetadata
        c.ImportRemoval,  # becomes a guarded Remove
        c.ImportDeleteMarker,  # the importer checks these against the locks
        c.AmendVersion,
        c.TagVersion,  # the tags of a locked version may change
    }


def test_every_exported_command_can_be_decoded():
    """``commands.encoding`` must import a new module of commands before it builds their union."""
    exported = {kind for kind in vars(c).values() if isinstance(kind, type) and issubclass(kind, BaseCommand)}
    assert exported == set(COMMANDS)
