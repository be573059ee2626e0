"""Explains why a feature is missing where only the client is installed: on Windows, and from ``deploy/client``."""

import sys
from collections.abc import Sequence
from pathlib import Path
from types import ModuleType
from typing import Final

SERVER_PACKAGES: Final = frozenset(
    {
        "raftfs.embedded",
        "raftfs.interfaces.s3",
        "raftfs.server",
        "raftfs.testing",
        "raftfs.interfaces.webdav",
    }
)
"""The packages that raftfs-client leaves out. ``deploy/client/hatch_build.py`` reads this."""

SERVER_LIBRARIES: Final = frozenset(
    {
        "PIL",
        "anycrc",
        "cryptography",
        "google_crc32c",
        "joserfc",
        "prometheus_client",
        "pyrage",
        "pysyncobj",
        "tomli_w",
        "uvloop",
    }
)
"""The modules that the package raftfs requires, and raftfs-client does not."""

_ADVICE: Final = "uninstall raftfs-client, and install the package raftfs"


class ServerPackageGuard:
    """Fails the import of a server package that is not installed, or that does not match the other modules.

    Both distributions install into one directory, and installers do not notice that. If raftfs-client is installed over
    another build of raftfs, a node would run with the limits and models of one build and the state machine of another.
    """

    def find_spec(self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None) -> None:
        if fullname not in SERVER_PACKAGES:
            return
        site = Path(__file__).parents[2]
        if not any(site.glob("raftfs_client-*.dist-info")):
            return
        if not all(_is_intact(site, record) for record in site.glob("raftfs-*.dist-info/RECORD")):
            raise ImportError(
                f"raftfs-client has replaced or removed files of the package raftfs in {site}: "
                "uninstall both, and install the package raftfs",
                name=fullname,
            )
        # The directory alone proves nothing: an upgrade can leave it behind, with compiled files in it.
        if not site.joinpath(*fullname.split("."), "__init__.py").exists():
            raise ModuleNotFoundError(f"raftfs-client does not include {fullname}: {_ADVICE}", name=fullname)


def _is_intact(site: Path, record: Path) -> bool:
    """Return True if all modules that an installer has listed in ``record`` still have their contents."""
    import base64
    import csv
    import hashlib

    for name, checksum, _ in csv.reader(record.read_text(encoding="utf-8").splitlines()):
        if not name.endswith(".py") or not checksum:
            continue
        algorithm, _, expected = checksum.partition("=")
        try:
            digest = hashlib.new(algorithm, (site / name).read_bytes()).digest()
        except FileNotFoundError:
            return False
        if base64.urlsafe_b64encode(digest).decode().rstrip("=") != expected:
            return False
    return True


def explain_import_error(feature: str, error: ImportError) -> str | None:
    """Return a message if ``feature`` is not part of a client's installation, or None for other errors."""
    if sys.platform == "win32":
        return f"{feature} requires Linux or macOS: only the client is available on Windows"
    module = error.name or ""
    if not isinstance(error, ModuleNotFoundError):
        return f"{feature} is not available: {error}" if module in SERVER_PACKAGES else None
    if module in SERVER_PACKAGES:
        return f"{feature} requires {module}, which raftfs-client does not include: {_ADVICE}"
    library = module.partition(".")[0]
    if library in SERVER_LIBRARIES:
        return f"{feature} requires the library {library}, which raftfs-client does not include: {_ADVICE}"
    return None
