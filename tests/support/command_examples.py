"""Finds the ``raftfs ...`` command lines in pages, messages and configuration files."""

import ast
import re
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import NamedTuple

from tests.support import command_parser

PLACEHOLDER = "VALUE"
"""Stands for what a shell, a template or an f-string would insert."""

_CODE_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_INLINE = re.compile(r"`(?:sudo |[A-Z_]+=\S+ )*raftfs\s([^`]+)`")
_UNQUOTED = re.compile(r"(?:: |\(|\b(?:[Rr]un|[Uu]se|after) )(raftfs [a-z][^`;,.()\n]*)")  # as in "run: raftfs doctor"
_OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9]*(?:-[a-z0-9]+)*(?![\w-])")
_OTHER_PROGRAM = re.compile(r"(?:^|`)(?:git|helm|kubectl|mc|pip|rclone|rsync) [^`]*")
_SCRIPT_LANGUAGES = ("", "sh", "bash", "shell", "ini", "yaml")
_SUBSTITUTION = re.compile(r"\$\(([^()]*)\)")
_TEMPLATE_FIELD = re.compile(r"\{\{.*?\}\}|<[a-z-]+>")
_PROGRAM = re.compile(r"(\S*bin/|Exec\w+=)?raftfs")
_WRAPPERS = {"env", "sudo", "time", "watch", "xargs"}
_WRAPPERS_WITH_ARGUMENTS = {"exec", "ssh", "timeout", "xargs"}
_PREFIX = re.compile(r"\w+=.*|if|until|while|do|then|!")


class Example(NamedTuple):
    """The words after ``raftfs``. An example in prose is not complete: it may leave out arguments and values."""

    words: tuple[str, ...]
    is_complete: bool


def in_file(path: Path) -> Iterator[Example]:
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        yield from in_markdown(text)
    elif path.suffix == ".py":
        yield from in_python(text)
    else:
        yield from in_prose(re.sub(r"\n *(#|//|\*) ", " ", text))
        if path.name == "NOTES.txt":
            indented = [line for line in text.splitlines() if line.startswith("  ")]
            yield from in_script("\n".join(indented).replace("{{ $kubectl }}", "kubectl"))


def in_markdown(text: str) -> Iterator[Example]:
    yield from in_prose(text)
    for language, block in _CODE_BLOCK.findall(text):
        joined = block.replace("\\\n", " ")
        if language == "console":
            yield from in_script("\n".join(re.findall(r"^ *\$ (.*)", joined, re.MULTILINE)))
        elif language in _SCRIPT_LANGUAGES:
            yield from in_script(joined)


def in_python(source: str) -> Iterator[Example]:
    """Yield the examples in the strings of a module, which include its help texts and error messages."""
    if not re.search(r'raftfs[\s"](?!import )', source):  # parsing every module would be slow
        return
    command_names = set(command_parser.program().commands)
    for text in _strings(source):
        yield from in_prose(text)
        for line in _UNQUOTED.findall(text):
            if line.split()[1] in command_names:  # otherwise it is prose, as in "run raftfs as that user"
                yield from in_prose(f"`{line}`")


def options_in_python(source: str) -> Iterator[str]:
    """Yield the long options that the sentences in a module's strings name, with or without their command."""
    if not re.search("--[a-z]", source):
        return
    for text in _strings(source):
        if " " in text:  # a single word declares an option, or passes it to a program
            yield from _OPTION.findall(_OTHER_PROGRAM.sub("", text))


@cache
def _strings(source: str) -> list[str]:
    strings = []
    nodes: list[ast.AST] = [ast.parse(source)]
    for node in nodes:
        if isinstance(node, ast.JoinedStr):
            parts = [str(part.value) if isinstance(part, ast.Constant) else PLACEHOLDER for part in node.values]
            strings.append(re.sub(rf"(?<=[a-z]){PLACEHOLDER}", "", "".join(parts)))  # as in f"dev down{options}"
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            strings.append(node.value)
        else:
            nodes.extend(ast.iter_child_nodes(node))
    return strings


def in_prose(text: str) -> Iterator[Example]:
    """Yield the examples in backticks. They may use the notation of a usage line: [optional], a|b and three dots."""
    for span in _INLINE.findall(text):
        line = re.sub(r"(?<=\w)\\?\|[\w|\\-]+|[\[\]]|\.\.\.|…", "", " ".join(span.split()))
        for example in in_script(f"raftfs {line}"):
            yield example._replace(is_complete=False)


def in_script(text: str) -> Iterator[Example]:
    for line in _TEMPLATE_FIELD.sub(PLACEHOLDER, text).splitlines():
        if "raftfs " not in line:
            continue
        for part in (*_SUBSTITUTION.findall(line), _SUBSTITUTION.sub(PLACEHOLDER, line)):
            for command in _simple_commands(part):
                if words := _raftfs_arguments(command):
                    yield Example(tuple(words), is_complete="..." not in words and "xargs" not in command)


def _simple_commands(line: str) -> list[list[str]]:
    """Split a line of a shell script at its operators, and drop comments and redirections."""
    lexer = shlex.shlex(re.sub(r"(^|\s)#.*|(?<=\s)\d(?=>)", "", line), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    try:
        tokens = iter(list(lexer))
    except ValueError:  # a quotation continues on the next line
        tokens = iter(line.split())
    commands: list[list[str]] = [[]]
    for token in tokens:
        if re.fullmatch(r"[<>]+&?|&>", token):
            next(tokens, None)
        elif re.fullmatch(r"[|&;()]+", token):
            commands.append([])
        else:
            commands[-1].append(token)
    return commands


def _raftfs_arguments(command: list[str]) -> list[str]:
    """Return the arguments if the command runs raftfs, either directly or through a program such as sudo."""
    for index, word in enumerate(command):
        if not _PROGRAM.fullmatch(word) or command[index + 1 : index + 2] == ["raftfs"]:  # a user or a container
            continue
        before = [each for each in command[:index] if not _PREFIX.fullmatch(each)]
        if not before or before[-1] in ("--", "raftfs", *_WRAPPERS):
            return command[index + 1 :]
        is_option_value = before[-1].startswith("-")  # as in `kubectl -n raftfs`
        if not is_option_value and _WRAPPERS_WITH_ARGUMENTS & {*before}:
            return command[index + 1 :]
    return []
