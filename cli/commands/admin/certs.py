"""``raftfs certs``: create a CA and TLS certificates for operators who do not have their own PKI."""

from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from raftfs import limits
from raftfs_cli.arguments.amounts import parse_days
from raftfs_cli.terminal import output
lazy from raftfs.common.net.certificates import Certificate, make_ca, read
lazy from raftfs.common.net.certificates import issue as make

app = typer.Typer(help="Create and inspect TLS certificates.")

Days = Annotated[
    float,
    typer.Option("--days", metavar="N", parser=parse_days, help="Validity period: days, or a duration such as 2y."),
]
CaDir = Annotated[Path, typer.Argument(metavar="DIR", help="Directory of the CA, which holds ca.crt and ca.key.")]


@app.command()
def ca(
    folder: CaDir,
    name: Annotated[str, typer.Option(help="Name of the CA.")] = "raftfs CA",
    days: Days = limits.CA_DAYS_DEFAULT,
    json: output.Json = False,
) -> None:
    """Create a certificate authority (CA) in DIR/ca.crt and DIR/ca.key.

    The key is not encrypted, and anyone who has it can impersonate any member of the cluster. Do not store it on the
    servers.
    """
    _print_created_certificate(make_ca(folder, subject=name, days=days))


@app.command()
def issue(
    folder: CaDir,
    name: Annotated[str, typer.Argument(help="A member ID, `frontend`, or a client name.")],
    host: Annotated[
        list[str] | None,
        typer.Option("--host", metavar="HOST", help="Host name or IP address of the server; repeatable."),
    ] = None,
    days: Days = limits.CERTIFICATE_DAYS_DEFAULT,
    replace: Annotated[
        bool, typer.Option("--replace", help="Overwrite an existing certificate and key of this name.")
    ] = False,
    json: output.Json = False,
) -> None:
    """Issue a server or client certificate as DIR/NAME.crt and DIR/NAME.key.

    The certificate is valid for NAME and every HOST. The key is an unencrypted EC P-256 key that only its owner can
    read. Existing files are overwritten only with --replace.
    """
    _print_created_certificate(make(folder, name, hosts=host or [], days=days, replace=replace))


@app.command()
def show(
    files: Annotated[list[Path], typer.Argument(metavar="FILE...", help="PEM files with certificates.")],
    json: output.Json = False,
) -> None:
    """Show the subject, names, issuer and expiry date of certificates."""
    found = [(file, certificate) for file in files for certificate in read(file)]
    rows = [
        (file, c.subject, ",".join(c.names) or "-", c.issuer, output.utc_date(c.not_after_ms), _format_days_left(c))
        for file, c in found
    ]
    headings = ("FILE", "SUBJECT", "NAMES", "ISSUER", "EXPIRES", "DAYS LEFT")
    output.result([_certificate_as_json(*one) for one in found], *output.align_columns([headings, *rows], right=[5]))


def _print_created_certificate(path: Path) -> None:
    certificate = read(path)[0]
    key = path.with_suffix(".key")
    message = f"created {path} and {key}, valid until {output.utc_date(certificate.not_after_ms)}"
    output.result(_certificate_as_json(path, certificate) | {"key": str(key)}, message)


def _certificate_as_json(file: Path, certificate: Certificate) -> dict[str, Any]:
    return {"file": str(file)} | asdict(certificate) | {"names": list(certificate.names)}


def _format_days_left(certificate: Certificate) -> str:
    left = certificate.days_left()
    return f"{left:.0f}" if left > 0 else "expired"
