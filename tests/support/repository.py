"""The root of the repository, for tests that read its files."""

from configparser import ConfigParser, SectionProxy
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def import_contracts() -> dict[str, SectionProxy]:
    """Return the contracts in .importlinter by their IDs."""
    parser = ConfigParser()
    parser.read_string((ROOT / ".importlinter").read_text())
    prefix = "importlinter:contract:"
    return {name.removeprefix(prefix): parser[name] for name in parser.sections() if name.startswith(prefix)}
