"""Creation of a CA and certificates, for users without their own PKI, and inspection of certificate files.

Keys are EC P-256 and readable only by their owner. A certificate is replaced only on request, and a CA never is: a lost
key cannot be restored, and all of its certificates would have to be reissued.
"""

import ipaddress
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import chain
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificateIssuerPublicKeyTypes
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from raftfs.common.disk.private_files import create_durably
from raftfs.errors import AlreadyExists, ConfigError
from raftfs.limits import CA_DAYS_DEFAULT, CERTIFICATE_DAYS_DEFAULT, CERTIFICATE_SKEW_S

CERTIFICATE_DAYS_MAX: Final = 7300

CA_NAME: Final = "ca"
CA_SUBJECT: Final = "raftfs CA"
_VALID_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}")
_VALID_SUBJECT = re.compile(r"[ -~]{1,64}")
_DNS_LABEL = "[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9_])?"
_VALID_HOST = re.compile(rf"(?=.{{1,253}}$)(\*\.)?{_DNS_LABEL}(\.{_DNS_LABEL})*")


@dataclass(frozen=True, slots=True)
class Certificate:
    """A summary of one X.509 certificate. ``names`` lists its DNS names (hosts and member ids), then its IP addresses.
    Times are in milliseconds since the epoch."""

    subject: str
    names: tuple[str, ...]
    issuer: str
    not_before_ms: int
    not_after_ms: int
    is_ca: bool

    def days_left(self) -> float:
        """Return the days until the certificate expires; negative if it has expired."""
        return (self.not_after_ms / 1000 - time.time()) / 86_400


def make_ca(folder: Path, *, subject: str = CA_SUBJECT, days: float = CA_DAYS_DEFAULT) -> Path:
    """Create ``ca.crt`` and ``ca.key`` in ``folder``, and return the certificate's path. Raises AlreadyExists if either
    file exists, ConfigError for an invalid subject or number of days, and OSError."""
    if not _VALID_SUBJECT.fullmatch(subject):
        raise ConfigError(f"the CA name {subject!r} must be 1 to 64 printable ASCII characters")
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, subject)])
    public = key.public_key()
    builder = (
        _certificate_builder(name, name, public, _expiry_after(days))
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(ca=True), critical=True)
    )
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return _write_certificate_and_key(folder, CA_NAME, key, builder.sign(key, hashes.SHA256()))


def issue(
    folder: Path, name: str, *, hosts: Sequence[str] = (), days: float = CERTIFICATE_DAYS_DEFAULT, replace: bool = False
) -> Path:
    """Create ``NAME.crt`` and ``NAME.key`` in ``folder``, signed by the CA there, and return the certificate's path.

    ``name``, such as a member id, becomes one of its DNS names; ``hosts`` adds DNS names or IP addresses. The
    certificate is valid for servers and clients, and never outlives the CA. ``replace`` first removes an existing one.
    Raises AlreadyExists, ConfigError (no CA, an expired CA or an invalid name) and OSError.
    """
    if not _VALID_NAME.fullmatch(name) or name == CA_NAME:
        raise ConfigError(
            f"{name!r} is not a valid certificate name: use letters, digits, '.', '_' and '-'; the name 'ca' is "
            "reserved"
        )
    ca, ca_key = _load_ca(folder)
    end = min(_expiry_after(days), ca.not_valid_after_utc)
    if ca.not_valid_after_utc <= datetime.now(UTC):
        raise ConfigError(f"the CA in {folder} expired on {ca.not_valid_after_utc:%Y-%m-%d}: create a new one")
    names = list(dict.fromkeys(map(_subject_alt_name, (name, *hosts))))
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    usages = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _certificate_builder(subject, ca.subject, key.public_key(), end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(_authority_key_identifier(ca), critical=False)
    )
    certificate = builder.sign(ca_key, hashes.SHA256())
    if replace:  # remove the certificate first: a key without a certificate is recognisably incomplete
        (folder / f"{name}.crt").unlink(missing_ok=True)
        (folder / f"{name}.key").unlink(missing_ok=True)
    return _write_certificate_and_key(folder, name, key, certificate)


def read(path: Path) -> list[Certificate]:
    """Return the certificates in a PEM file, in order. Raises ConfigError if there are none, and OSError."""
    return [_summarize_certificate(certificate) for certificate in _load_pem_certificates(path)]


def read_own_chain(path: Path) -> list[Certificate]:
    """Like ``read``, for a server's own chain. Also raises ConfigError if the first entry is a signing-only CA."""
    loaded = _load_pem_certificates(path)
    if _is_signing_only_ca(loaded[0]):
        raise ConfigError(
            f"{path} contains a CA certificate, which is only for signing other certificates: use one that this CA "
            "has issued"
        )
    return [_summarize_certificate(certificate) for certificate in loaded]


def _is_signing_only_ca(certificate: x509.Certificate) -> bool:
    """Return True for a CA certificate that may only sign others, which TLS clients reject as a server certificate."""
    try:
        is_ca = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound, ValueError:
        return False
    return is_ca and not (usage.digital_signature or usage.key_encipherment or usage.key_agreement)


def read_issuers(cert: Path, ca: Path) -> list[Certificate]:
    """Return the certificates in ``ca`` on which the chain in ``cert`` depends. Others may be left from a rotation, and
    a renewed CA may be there twice."""
    unused = _load_pem_certificates(ca)
    last = _load_pem_certificates(cert)[-1]
    found = []
    while issuers := [one for one in unused if _has_issued(one, last)]:
        last = max(issuers, key=lambda one: one.not_valid_after_utc)
        unused = [one for one in unused if one not in issuers]
        found.append(_summarize_certificate(last))
        if last.subject == last.issuer:
            break
    return found


def _has_issued(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, UnsupportedAlgorithm, TypeError, ValueError:
        return False
    return True


def _load_pem_certificates(path: Path) -> list[x509.Certificate]:
    try:
        return x509.load_pem_x509_certificates(path.read_bytes())
    except ValueError as error:
        raise ConfigError(f"{path} must contain PEM certificates, saved as UTF-8: {error}") from None


def _load_ca(folder: Path) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """Return a CA's certificate and key. During a CA rotation, ``ca.crt`` may also contain other CAs."""
    crt, key_path = folder / f"{CA_NAME}.crt", folder / f"{CA_NAME}.key"
    if not (crt.exists() and key_path.exists()):
        raise ConfigError(f"there is no CA in {folder}: create one with `raftfs certs ca {folder}`")
    try:
        key = serialization.load_pem_private_key(key_path.read_bytes(), password=None)
    except (ValueError, TypeError) as error:  # TypeError: the key is encrypted
        raise ConfigError(f"{key_path} is not an unencrypted private key in PEM format: {error}") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise ConfigError(f"{key_path} is not an elliptic-curve key")
    for certificate in _load_pem_certificates(crt):
        if certificate.public_key() == key.public_key():
            return certificate, key
    raise ConfigError(f"{key_path} does not match any certificate in {crt}")


def _expiry_after(days: float) -> datetime:
    """Return the time ``days`` from now. Raises ConfigError if ``days`` is out of range."""
    if not 0 < days <= CERTIFICATE_DAYS_MAX:
        raise ConfigError(
            f"a validity of {days:g} days is out of range: it must be more than 0 and at most {CERTIFICATE_DAYS_MAX} "
            "days"
        )
    return datetime.now(UTC) + timedelta(days=days)


def _certificate_builder(
    subject: x509.Name, issuer: x509.Name, key: CertificateIssuerPublicKeyTypes, end: datetime
) -> x509.CertificateBuilder:
    # Backdate the certificate, so that it is already valid on machines with slightly slow clocks.
    start = datetime.now(UTC) - timedelta(seconds=CERTIFICATE_SKEW_S)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(end)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _authority_key_identifier(ca: x509.Certificate) -> x509.AuthorityKeyIdentifier:
    identifier = ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)


def _key_usage(*, ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=ca,
        crl_sign=ca,
        encipher_only=False,
        decipher_only=False,
    )


def normalize_name(name: str) -> str:
    """Return a host name or IP address as it appears in ``Certificate.names``. Raises ConfigError if it is neither."""
    return str(_subject_alt_name(name).value)


def _subject_alt_name(name: str) -> x509.GeneralName:
    """Convert an IP address or host name to its X.509 form. Raises ConfigError if it is neither."""
    try:
        return x509.IPAddress(ipaddress.ip_address(name.strip("[]")))
    except ValueError:
        pass
    if not _VALID_HOST.fullmatch(name):
        raise ConfigError(f"{name!r} is neither an IP address nor a host name (ASCII, without a port)")
    return x509.DNSName(name)


def _write_certificate_and_key(
    folder: Path, name: str, key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate
) -> Path:
    """Write a certificate and its key, either both or neither. Raises AlreadyExists and OSError."""
    crt, key_path = folder / f"{name}.crt", folder / f"{name}.key"
    for path in (crt, key_path):
        if path.exists():
            raise AlreadyExists(
                f"{path} already exists and will not be overwritten: move it away, or choose another directory"
            )
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    _create_file_exclusively(key_path, pem, 0o600)
    try:
        _create_file_exclusively(crt, certificate.public_bytes(serialization.Encoding.PEM), 0o644)
    except BaseException:
        key_path.unlink()
        raise
    return crt


def _create_file_exclusively(path: Path, data: bytes, mode: int) -> None:
    try:
        create_durably(path, data, mode)
    except FileExistsError:
        raise AlreadyExists(f"{path} already exists and will not be overwritten") from None


def _summarize_certificate(certificate: x509.Certificate) -> Certificate:
    alt = _find_extension(certificate, x509.SubjectAlternativeName)
    names = [] if alt is None else [alt.get_values_for_type(kind) for kind in (x509.DNSName, x509.IPAddress)]
    constraints = _find_extension(certificate, x509.BasicConstraints)
    return Certificate(
        subject=_display_name(certificate.subject),
        names=tuple(map(str, chain(*names))),
        issuer=_display_name(certificate.issuer),
        not_before_ms=int(certificate.not_valid_before_utc.timestamp() * 1000),
        not_after_ms=int(certificate.not_valid_after_utc.timestamp() * 1000),
        is_ca=constraints is not None and constraints.ca,
    )


def _display_name(name: x509.Name) -> str:
    """Return the common name, or the full distinguished name if there is none."""
    common = name.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(common[0].value) if common else name.rfc4514_string()


def _find_extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension]
) -> Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None
