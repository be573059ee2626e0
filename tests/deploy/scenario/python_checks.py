"""Checks that the shipped Python fits into its host, whether the package or the playbooks have installed it.

``raftfs`` is a command line for the machine that names a server with TLS and credentials, but no CA.
"""

import os
import select
import shlex
import subprocess
import time
from typing import Final

from tests.deploy.harness.fleet import Fleet, FleetMachine
from tests.deploy.harness.managed_cluster import CheckFailed

_COMPANY_CA: Final = "/usr/local/share/ca-certificates/company.crt"
_PROMPT: Final = "raftfs> "
_START_OF_LINE: Final = "\x01"
_END_OF_LINE: Final = "\x05"
_OUTPUT_S_MAX: Final = 60.0


def check_host_cas(machine: FleetMachine, raftfs: str, ca: str) -> None:
    """A server is trusted once its CA has been added to the host's, and not before."""
    request = f"env --unset=SSL_CERT_FILE --unset=SSL_CERT_DIR {raftfs} stat / 2>&1"  # these would hide a fault
    before = machine.run(request, check=False)
    if before.returncode == 0 or "certificate" not in before.stdout:
        raise CheckFailed(f"an unknown CA was not rejected: {before.stdout}")
    machine.run(f"install --mode=644 {ca} {_COMPANY_CA} && update-ca-certificates")
    after = machine.run(request, check=False)
    machine.run(f"rm {_COMPANY_CA} && update-ca-certificates")
    if after.returncode:
        raise CheckFailed(f"a CA of the host is not trusted: {after.stdout}")


def check_line_editing(fleet: Fleet, machine: FleetMachine, raftfs: str, ca: str) -> None:
    """On a terminal, ``raftfs shell`` starts without a warning, moves the cursor, and completes a path. It
    ends when the SSH connection is lost."""
    raftfs = f"{raftfs} --ca {ca}"
    machine.run(f"echo edited and completed | {raftfs} put - /line-editing.txt")
    shell = shlex.quote(f"TERM=xterm-256color {raftfs} shell")
    *ssh, host = fleet.ssh(machine.name)
    command = [*ssh, "-tt", host, f"sudo -n sh -c {shell}"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as session:
        try:
            greeting = _type(session, "", until=_PROMPT)
            if "terminal" in greeting or "termcap" in greeting:
                raise CheckFailed(f"the shell did not find the terminal database: {greeting}")
            _type(session, f"at /line-ed{_START_OF_LINE}c{_END_OF_LINE}\t", until="iting.txt")
            _type(session, "\r", until="edited and completed")
        finally:
            session.kill()
    is_running = "pgrep --full '[r]aftfs .* shell$'"
    if machine.run(f"timeout 30 sh -c {shlex.quote(f'while {is_running}; do sleep 1; done')}", check=False).returncode:
        raise CheckFailed("the shell has outlived its terminal")
    machine.run(f"{raftfs} rm /line-editing.txt")


def _type(session: subprocess.Popen[bytes], keys: str, *, until: str) -> str:
    """Send keys, and return the output once it contains ``until``."""
    assert session.stdin is not None
    assert session.stdout is not None
    os.write(session.stdin.fileno(), keys.encode())
    output = ""
    end = time.monotonic() + _OUTPUT_S_MAX
    while until not in output:
        is_ready = select.select([session.stdout], [], [], max(0, end - time.monotonic()))[0]
        data = os.read(session.stdout.fileno(), 4096) if is_ready else b""
        if not data:
            raise CheckFailed(f"after {keys!r}, the shell printed {output!r} instead of {until!r}")
        output += data.decode(errors="replace")
    return output
