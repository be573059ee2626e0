"""Diagnoses certificate files that OpenSSL rejects: which file is wrong, and what it contains instead."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import NameOID

from raftfs.common.disk import text_files

_PEM_BEGIN: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----")
_CERTIFICATE_TEXT: Final = "a certificate"
_KEY_TEXT: Final = "a private key"
_ENCRYPTED_KEY_MARKERS: Final = (b"-----BEGIN ENCRYPTED PRIVATE KEY-----", b"Proc-Type: 4,ENCRYPTED")
_LABEL_DESCRIPTIONS: Final = {
    "CERTIFICATE REQUEST": "a certificate signing request",
    "NEW CERTIFICATE REQUEST": "a certificate signing request",
    "PUBLIC KEY": "a public key",
    "X509 CRL": "a certificate revocation list",
    "OPENSSH PRIVATE KEY": "an SSH key",
}
_DER_SEQUENCE_TAG: Final = 0x30
_PKCS12_START: Final = re.compile(rb"\x30(?:[\x00-\x7f]|[\x81-\x84].{1,4}?)\x02\x01\x03", re.DOTALL)


def diagnose_pem_files(cert: Path | None, key: Path | None = None, ca: Path | None = None) -> str | None:
    """Return an error message about the certificate, key and CA files, or None if no problem is found. Without ``key``,
    the key is expected in the certificate's file. Raises OSError."""
    contents = {path: _describe_contents(path.read_bytes()) for path in (cert, key, ca) if path is not None}
    if cert is not None and key is not None and (contents[cert], contents[key]) == ([_KEY_TEXT], [_CERTIFICATE_TEXT]):
        return f"certificate and key are swapped: {cert} contains {_KEY_TEXT}, and {key} contains {_CERTIFICATE_TEXT}"
    for path, needed in ((cert, _CERTIFICATE_TEXT), (key or cert, _KEY_TEXT), (ca, _CERTIFICATE_TEXT)):
        if path is not None and needed not in contents[path]:
            return f"{path} should contain {needed}, but contains {' and '.join(contents[path]) or 'no PEM data'}"
    return None if cert is None else _describe_cert_key_mismatch(cert, key or cert, ca)


def _describe_contents(data: bytes) -> Sequence[str]:
    """Return a description of each kind of object in a file, for error messages."""
    if text_files.detect_encoding(data) != "utf-8":
        return ["text with a byte order mark or in UTF-16 (save it as UTF-8 without a byte order mark)"]
    labels = [label.decode() for label in _PEM_BEGIN.findall(data)]
    if labels:
        return list(dict.fromkeys(map(_describe_pem_label, labels)))
    if _PKCS12_START.match(data):
        return ["PKCS #12 data (convert it to PEM with `openssl pkcs12 -nodes -in FILE`)"]
    if data[:1] == bytes([_DER_SEQUENCE_TAG]):
        kind, program = (_CERTIFICATE_TEXT, "x509") if _is_der_certificate(data) else (_KEY_TEXT, "pkey")
        return [f"{kind} in DER format (convert it to PEM with `openssl {program} -inform der -in FILE`)"]
    return [] if data.strip() else ["nothing at all"]


def _describe_pem_label(label: str) -> str:
    if label in _LABEL_DESCRIPTIONS:
        return _LABEL_DESCRIPTIONS[label]
    return (
        _KEY_TEXT
        if label.endswith("PRIVATE KEY")
        else _CERTIFICATE_TEXT
        if label.endswith("CERTIFICATE")
        else label.lower()
    )


def _is_der_certificate(data: bytes) -> bool:
    try:
        x509.load_der_x509_certificate(data)
    except ValueError:
        return False
    return True


def _describe_cert_key_mismatch(cert: Path, key: Path, ca: Path | None) -> str | None:
    """Return an error message if the certificate, key and CA do not belong together, otherwise None."""
    data = key.read_bytes()
    if any(mark in data for mark in _ENCRYPTED_KEY_MARKERS):
        return (
            f"the key in {key} is protected by a password, which raftfs does not support: decrypt it with `openssl "
            f"pkey -in {key}`"
        )
    try:
        public = serialization.load_pem_private_key(data, password=None).public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        return f"the key in {key} cannot be read: {error}"
    try:
        first, *others = x509.load_pem_x509_certificates(cert.read_bytes())
        of_ca = [] if ca is None else x509.load_pem_x509_certificates(ca.read_bytes())
    except ValueError as error:
        return f"a certificate in {cert}{'' if ca is None else f' or {ca}'} cannot be read: {error}"
    if first.public_key() == public:
        return None
    if any(one.public_key() == public for one in others):
        return f"the certificate that matches the key in {key} must be the first one in {cert}"
    if any(one.public_key() == public for one in of_ca):
        return f"certificate and CA are swapped: the key in {key} matches {ca} instead of {cert}"
    return f"the key in {key} does not match {_describe_certificate(first)} in {cert}"


def _describe_certificate(certificate: x509.Certificate) -> str:
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    name = names[0].value if names else certificate.subject.rfc4514_string()
    return f"the certificate of the CA {name!r}" if _is_ca(certificate) else f"the certificate of {name!r}"


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, ValueError:
        return False


def is_signing_only_ca(certificate: x509.Certificate) -> bool:
    """Return True for a CA certificate that may only sign others, which TLS clients reject as a server certificate."""
    try:
        usage = certificate.extensions.get_extension_for_class(x509.KeyUsage).value
    except x509.ExtensionNotFound, ValueError:
        return False
    return _is_ca(certificate) and not (usage.digital_signature or usage.key_encipherment or usage.key_agreement)
