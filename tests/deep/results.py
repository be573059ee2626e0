"""The results of earlier runs, in a file with one line of JSON each."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass(frozen=True)
class Result:
    part: str
    digest: str
    """Of all that the part uses, as it was when the part started."""
    commit: str
    passed: bool
    minutes: float
    is_skipped: bool = False
    """What the part needs cannot be installed. It has not passed, but does not remain to be run either."""


class Results:
    def __init__(self, path: Path) -> None:
        self._path = path

    def add(self, result: Result) -> None:
        with self._path.open("a") as file:
            file.write(json.dumps(asdict(result)) + "\n")

    def of(self, part: str) -> list[Result]:
        """Return the results of a part, the newest first."""
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        results = (Result(**json.loads(line)) for line in reversed(lines))
        return [result for result in results if result.part == part]

    def current(self, part: str, digest: str) -> Result | None:
        """Return the newest result for these sources. A later failure outweighs a pass, because seeds vary."""
        return next((result for result in self.of(part) if result.digest == digest), None)
