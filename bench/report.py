"""Keeps the results of all sets for the documentation, each with its command, machine and day, until the set runs
again."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from pathlib import Path
from typing import Any

from bench import figures, plots
from bench.figures import Figure
from bench.plots import Plot

_MACHINE = ("cores", "Python", "Linux")


@dataclass(frozen=True)
class Result:
    """The results of one set. ``about``: its title, and the remarks beside its figures."""

    name: str
    about: str
    command: str
    machine: dict[str, str]
    seconds: float
    found: Sequence[Figure | Plot]

    @property
    def figures(self) -> list[Figure]:
        return [one for one in self.found if isinstance(one, Figure)]

    @property
    def plots(self) -> list[Plot]:
        return [one for one in self.found if isinstance(one, Plot)]

    def markdown(self, *, with_targets: bool = False) -> str:
        """Return the tables."""
        table = [figures.markdown(self.figures, with_targets=with_targets)] if self.figures else []
        return "\n".join([*table, *(f"{one.title}:\n\n{plots.markdown(one)}" for one in self.plots)])

    def page(self, folder: str) -> str:
        """Return the part of the documentation about this set. Its pictures are in ``folder``."""
        title, _, more = self.about.partition("\n\n")
        picture = [f"![{title.rstrip('.')}]({folder}/{self.name}.svg)"] if self.plots else []
        by = f"Command: `{self.command}`."
        paragraphs = [f"### {title.rstrip('.')}", " ".join(more.split()), *picture, self.markdown().strip(), by]
        return "\n\n".join(paragraph for paragraph in paragraphs if paragraph) + "\n"


def save(new: Result, dir: Path, order: Sequence[str]) -> None:
    """Replace the earlier results of a set; those of the others stay. ``order``: of the sets. ``figures.json`` has all
    values, and the pictures are SVG."""
    dir.mkdir(parents=True, exist_ok=True)
    kept = dir / "figures.json"
    results = {one.name: one for one in load(kept)} | {new.name: new}
    ordered = [results[name] for name in order if name in results]
    kept.write_text(json.dumps([_row(one) for one in ordered], indent=1) + "\n")
    if new.plots:
        (dir / f"{new.name}.svg").write_text(plots.svg(new.plots, new.about.partition("\n")[0]))


def page(dir: Path) -> str:
    """Return the results in ``dir`` as a part of a page beside it."""
    results = load(dir / "figures.json")
    machines = {", ".join(f"{name} {one.machine[name]}" for name in _MACHINE) for one in results}
    return "\n".join([*(one.page(dir.name) for one in results), f"Machine: {'; '.join(sorted(machines))}.\n"])


def load(path: Path) -> list[Result]:
    """Return the results in a file; none if there is no such file yet."""
    rows = json.loads(path.read_text()) if path.exists() else []
    return [_result(**row) for row in rows]


def _result(figures: list[dict[str, Any]], plots: list[dict[str, Any]], **others: Any) -> Result:
    known = {field.name for field in fields(Figure)}
    found = [Figure(**{name: one[name] for name in known & one.keys()}) for one in figures]
    return Result(**others, found=[*found, *(Plot(**one) for one in plots)])


def _row(result: Result) -> dict[str, Any]:
    figures = [asdict(one) | {"goal": one.goal, "reached": one.reached, "ratio": one.ratio} for one in result.figures]
    others = {field.name: getattr(result, field.name) for field in fields(Result) if field.name != "found"}
    return others | {"figures": figures, "plots": [asdict(one) for one in result.plots]}
