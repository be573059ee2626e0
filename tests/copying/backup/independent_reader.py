"""Reads a backup directory as docs/design/backup-format.md specifies it.

It proves that the page is sufficient, so it imports nothing of raftfs, and must use no fact that the page lacks.
"""

import json
from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

from blake3 import blake3

type Line = dict[str, Any]
type Tree = dict[str, Line]


class CorruptBackup(Exception):
    pass


def require(condition: bool, problem: str) -> None:
    if not condition:
        raise CorruptBackup(problem)


def manifests(directory: Path) -> list[Path]:
    """Return the manifests of the finished backups, oldest first."""
    marker = json.loads((directory / "raftfs-backups.json").read_bytes())
    require(marker["raftfs_backups"] == 1, "unknown layout")
    return sorted((directory / "backups").glob("*.jsonl"))


def parse_lines(data: bytes) -> list[Line]:
    return [json.loads(line) for line in data.split(b"\n") if line]


def join_chunk_lists(lines: Iterable[Line]) -> list[Line]:
    joined: list[Line] = []
    for line in lines:
        if line["type"] == "chunks":
            joined[-1]["chunks"] += line["chunks"]
        else:
            joined.append(line)
    return joined


class Backup:
    """``trees`` has the current tree and those of the snapshots, by revision. ``versions`` has lines, by path."""

    def __init__(self, manifest: Path) -> None:
        self._objects = manifest.parent.parent / "objects"
        data = manifest.read_bytes()
        self.header, *body, end = parse_lines(data)
        require(self.header["format"] == 2, "unknown format")
        before_last_line = data[: data.rindex(b"\n", 0, -1) + 1]
        require(blake3(before_last_line).hexdigest() == end["digest"], "the manifest does not match its digest")

        self.tree: Tree = {}
        self.trees = {self.header["revision"]: self.tree}
        self.versions = defaultdict[str, list[Line]](list)
        self.documents: dict[str, Any] = {}
        self._load(join_chunk_lists(self._expand_segments(body)))
        self._check_totals(end)

    def snapshots(self) -> dict[str, Tree]:
        records = self.documents["configuration"]["snapshots"]
        return {one["name"]: self.trees[one["revision"]] for one in records if one["revision"] in self.trees}

    def read(self, line: Line) -> bytes:
        """Return the data of a file or a version."""
        pieces = []
        for digest, length, bundle, offset in line.get("chunks", []):
            piece = self._read_object(bundle or digest)
            if bundle:
                piece = piece[offset : offset + length]
            require(blake3(piece).hexdigest() == digest, "a chunk does not match its digest")
            pieces.append(piece)
        return b"".join(pieces)

    def _read_object(self, digest: str) -> bytes:
        return (self._objects / digest[:2] / digest).read_bytes()

    def _read_segment(self, segment: Line) -> list[Line]:
        for digest in segment["objects"]:
            try:
                data = self._read_object(digest)
            except FileNotFoundError:
                continue
            if blake3(data).hexdigest() == digest:
                return parse_lines(data)
        raise CorruptBackup("both copies of a segment are corrupt or missing")

    def _expand_segments(self, lines: list[Line]) -> Iterator[Line]:
        for line in lines:
            if line["type"] == "segment":
                yield from self._expand_segments(self._read_segment(line))
            else:
                yield line

    def _load(self, lines: list[Line]) -> None:
        tree = self.tree
        texts = defaultdict[str, str](str)
        for line in lines:
            match line["type"]:
                case "directory" | "file":
                    tree[line["path"]] = line
                case "absent":
                    del tree[line["path"]]
                case "version":
                    self.versions[line["record"]["path"]].append(line)
                case "snapshot":
                    tree = dict(self.trees[line["base"]])
                    self.trees[line["revision"]] = tree
                case "document":
                    texts[line["name"]] += line["text"]
                case other:
                    require(other == "recheck", f"unknown type of line: {other}")
        self.documents = {name: json.loads(text) for name, text in texts.items()}

    def _check_totals(self, end: Line) -> None:
        files = [line for line in self.tree.values() if line["type"] == "file"]
        records = [line["record"] for lines in self.versions.values() for line in lines]
        totals = {
            "files": len(files),
            "directories": len(self.tree) - len(files),
            "size": sum(line["size"] for line in files),
            "versions": sum(not record.get("is_current") for record in records),
        }
        require(totals == {name: end.get(name, 0) for name in totals}, "the totals do not match")
