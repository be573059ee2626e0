"""The root file system that every machine starts from: a minimal Debian without raftfs.

debootstrap builds it once, and it is cached under a hash of its recipe. Each machine mounts an overlay on top of it.
"""

import fcntl
import hashlib
import os
import shutil
import subprocess
from pathlib import Path
from typing import Final

from tests.fault_injection.nemesis.machine import CannotRun, run_program

CACHE: Final = Path("/var/cache/raftfs-deploy-test")
SUITE: Final = os.environ.get("RAFTFS_TEST_DEBIAN", "bookworm")
PACKAGES: Final = (
    "ca-certificates",
    "dbus",
    "fuse3",
    "iproute2",
    "nftables",
    "openssh-server",
    "procps",
    "python3",
    "python3-apt",
    "python3-venv",
    "sudo",
    "systemd",
    "systemd-sysv",
    "systemd-timesyncd",
    "zstd",
)
ADMINISTRATOR: Final = "admin"
_BUILD_S_MAX: Final = 900.0
_PREPARE_SCRIPT: Final = f"""
set -eu
useradd --create-home --shell /bin/bash {ADMINISTRATOR}
echo '{ADMINISTRATOR} ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/{ADMINISTRATOR}
rm -f /etc/ssh/ssh_host_* /etc/machine-id /var/lib/dbus/machine-id
printf 'PasswordAuthentication no\\nUseDNS no\\nMaxStartups 100\\n' > /etc/ssh/sshd_config.d/test.conf
mkdir -p /var/log/journal /var/lib/raftfs
: > /etc/resolv.conf
: > /etc/default/locale
systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer
rm -f /var/cache/apt/archives/*.deb /var/cache/apt/*.bin
"""


def ensure_rootfs() -> Path:
    """Return the path of the root file system, building it if necessary. Requires root. May raise CannotRun."""
    content = repr((SUITE, PACKAGES, _PREPARE_SCRIPT))
    rootfs = CACHE / f"{SUITE}-{hashlib.sha256(content.encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another run may be building it
        if not rootfs.exists():
            _build_rootfs(rootfs)
    return rootfs


def _build_rootfs(rootfs: Path) -> None:
    for old in CACHE.glob(f"{SUITE}-*.new"):
        shutil.rmtree(old)
    new = rootfs.with_name(f"{rootfs.name}.new")
    command = ["debootstrap", "--variant=minbase", f"--include={','.join(PACKAGES)}", SUITE, str(new), *mirror()]
    log = rootfs.with_name(f"{rootfs.name}.log")
    with log.open("wb") as out:
        try:
            subprocess.run(command, stdout=out, stderr=out, timeout=_BUILD_S_MAX, check=True)
            subprocess.run(["chroot", str(new), "/bin/sh", "-c", _PREPARE_SCRIPT], stdout=out, stderr=out, check=True)
        except (OSError, subprocess.SubprocessError) as error:
            end = "\n".join(log.read_text(errors="replace").splitlines()[-10:])
            raise CannotRun(f"no Debian for the machines: {error}\n{end}") from error
    os.sync()
    new.rename(rootfs)


def mirror() -> list[str]:
    """Return the mirror that this host uses for the suite, if any; otherwise debootstrap chooses one."""
    try:
        lines = run_program("apt-get", "indextargets", "--format", "$(CODENAME) $(SITE)").splitlines()
    except CannotRun:
        return []
    return [line.split()[1] for line in lines if line.split()[0] == SUITE][:1]
