"""Checks of the certificates of a node, frontend or gateway."""

import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from raftfs import limits
from raftfs.diagnosis.results import HealthProblem, ProblemTemplate
from raftfs.models import CertificateReport

_CERT_REJECTED: Final = ProblemTemplate(
    "warning", "certificate", "correct or restore the files before the server restarts, because it would then use them"
)
_CERT_EXPIRY: Final = ProblemTemplate(
    "warning",
    "certificate",
    "run site.yml, or replace the certificate file, which the server reloads automatically; if systemd passes it as a "
    "credential, restart the servers one at a time",
)


def find_certificate_problems(where: str, certificate: CertificateReport) -> Iterator[HealthProblem]:
    yield from _find_expiry(where, certificate)
    if certificate.reload_problem is not None:
        yield _CERT_REJECTED.make_problem(where, f"keeps its previous certificate: {certificate.reload_problem}")


def make_expiry_problem(where: str, what: str) -> HealthProblem:
    """Return the finding for a certificate that has already expired."""
    return replace(_CERT_EXPIRY.make_problem(where, what), severity="critical")


def _find_expiry(where: str, certificate: CertificateReport) -> Iterator[HealthProblem]:
    """Report a certificate that has expired or expires soon, according to the local clock."""
    if certificate.expires_ms is None:
        return
    left_s = certificate.expires_ms / 1000 - time.time()
    is_early = certificate.warning_ms is not None and 1000 * time.time() < certificate.warning_ms
    subject = f"its certificate ({certificate.name}) or that of its CA"
    if left_s < 0:
        yield make_expiry_problem(where, f"{subject} has expired")
    elif left_s < limits.CERTIFICATE_WARNING_S and not is_early:
        yield _CERT_EXPIRY.make_problem(where, f"{subject} expires in {left_s / 86_400:.1f} days")
