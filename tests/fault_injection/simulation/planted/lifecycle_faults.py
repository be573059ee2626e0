"""Planted bugs in ``Expire``, each of which omits one of its checks."""

from collections.abc import Callable

from msgspec.structs import replace

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Expire, SourceFile
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle.table import lifecycle_version
from raftfs.server.state.tables import namespace
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.planted.handler_table import handlers_of


def ignore_rules_version(machine: StateMachine) -> None:
    right = handlers_of(machine)[Expire]
    handlers_of(machine)[Expire] = lambda context, one: right(
        context, replace(one, version=lifecycle_version(machine._db, one.path))
    )


def ignore_revision(machine: StateMachine) -> None:
    def refresh(file: SourceFile, _selection: Selection) -> SourceFile:
        found = namespace.find(machine._db, file.path)
        return file if found is None else replace(file, revision=found.rev_from)

    _before_each_check(machine, refresh)


def ignore_prefix(machine: StateMachine) -> None:
    def match_all(file: SourceFile, selection: Selection) -> SourceFile:
        override(selection, _matching_rules=lambda *_: selection._lifecycle.rules)
        return file

    _before_each_check(machine, match_all)


def ignore_age(machine: StateMachine) -> None:
    def expire_all(file: SourceFile, selection: Selection) -> SourceFile:
        override(selection, _has_expired=lambda *_: True)
        return file

    _before_each_check(machine, expire_all)


def _before_each_check(machine: StateMachine, tamper: Callable[[SourceFile, Selection], SourceFile]) -> None:
    expirer = handlers_of(machine)[Expire].__self__  # type: ignore[attr-defined]
    right = expirer._find_due_files

    def find_due_files(command: Expire, selection: Selection) -> object:
        files = [tamper(file, selection) for file in command.files]
        return right(replace(command, files=files), selection)

    override(expirer, _find_due_files=find_due_files)
