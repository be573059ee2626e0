"""The CAs that the clients trust: the cluster's CA and, during a rotation, both the old and the new one."""

import ssl
from pathlib import Path
from typing import Final

_PEM_END: Final = "-----END CERTIFICATE-----\n"


class TrustedCAs:
    """``folder`` is the administrator's PKI directory, with the current, the next and the previous CA. The clients' CA
    file ``bundle`` and ``context`` hold the certificates that ``refresh`` last found."""

    def __init__(self, folder: Path, bundle: Path) -> None:
        self.folder, self.bundle = folder, bundle
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._known: list[str] = []

    def refresh(self) -> bool:
        """Read the certificates of the CAs again. Return True if they have changed."""
        paths = [self.folder / name / "ca.crt" for name in ("", "next", "previous")]
        found = [text for path in paths if (text := _read_certificate(path))]
        if not found or found == self._known:
            return False
        for text in found:
            if text not in self._known:
                self.context.load_verify_locations(cadata=text)
        self._known = found
        new = self.bundle.with_suffix(".new")
        new.write_text("".join(found))
        new.replace(self.bundle)
        return True


def _read_certificate(path: Path) -> str:
    """Return a certificate, or an empty string if the file is missing or a playbook is still writing it."""
    try:
        text = path.read_text()
    except FileNotFoundError:
        return ""
    return text if text.endswith(_PEM_END) else ""
