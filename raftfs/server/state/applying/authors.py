"""Decides who is recorded as the author of the revisions that a step has made."""

from itertools import pairwise

from msgspec.structs import replace

from raftfs.server.state import commands as c
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.context import CommandContext, Progress
from raftfs.server.state.files.delayed_changes import find_delayed_operations
from raftfs.server.state.versioning.importing import leaves_tree_unchanged


def record_authors(parts: StateParts, context: CommandContext) -> None:
    progress = context.progress
    command = context.envelope.command
    if type(command) is c.Transaction and command.authors:
        _record_given_authors(parts, progress, command)
    elif type(command) is c.Expire:
        _record_rule_authors(parts, progress)
    else:
        parts.authorship.record(progress.revision_before_step + 1, parts.tokens.author_of(context.envelope))


def _record_rule_authors(parts: StateParts, progress: Progress) -> None:
    """Each change of an ``Expire`` has one revision. A revision without a change, if any, comes first."""
    before = progress.revision_before_step
    authors = progress.rule_authors
    first = parts.meta.revision - len(authors) + 1
    if first > before + 1:
        parts.authorship.record(before + 1, progress.purging_author)
    for revision, author in enumerate(authors, first):
        parts.authorship.record(revision, author)
    if len(set(authors)) > 1:
        progress.changes = [replace(one, author=author) for one, author in zip(progress.changes, authors, strict=True)]


def _record_given_authors(parts: StateParts, progress: Progress, command: c.Transaction) -> None:
    befores, starts = zip(*progress.operation_starts, strict=True)
    changes = [progress.changes[start:stop] for start, stop in pairwise([*starts, None])]
    delayed = find_delayed_operations(changes, command.marker, parts.meta, is_initial_copy=progress.is_initial_copy)
    progress.changes = []
    afters = [*befores[1:], parts.meta.revision]
    for number, (author, made) in enumerate(zip(command.authors, changes, strict=True)):
        before = befores[number]
        if leaves_tree_unchanged(command.operations[number]) and afters[number] > before:
            parts.authorship.record(before + 1, author, delayed=True)
        elif made:
            parts.authorship.record(before + 1, author, delayed=delayed[number])
            progress.changes += [replace(one, author=author) for one in made]
