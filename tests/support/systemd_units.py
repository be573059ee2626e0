"""Reads the sandbox of a shipped systemd unit from its template."""

import re
import subprocess
from functools import cache
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
_TEMPLATES = CHECKOUT / "deploy/roles/raftfs/templates"


class Unit:
    """The unit ``raftfs-NAME.service``. Settings that depend on variables of the playbooks are not evaluated."""

    def __init__(self, name: str) -> None:
        self._text = _read_template(f"raftfs-{name}.service.j2")

    def values(self, setting: str) -> list[str]:
        return re.findall(rf"^{setting}=(.*)$", self._text, re.MULTILINE)

    def words(self, setting: str) -> list[str]:
        return " ".join(self.values(setting)).split()

    def allowed_system_calls(self) -> set[str]:
        first, *others = self.values("SystemCallFilter")
        assert not first.startswith("~"), "the unit's filter is no longer an allow list"
        allowed = _expand(f"@default {first}")
        for value in others:
            if value.startswith("~"):
                allowed -= _expand(value.removeprefix("~"))
            else:
                allowed |= _expand(value)
        return allowed


def _read_template(name: str) -> str:
    text = (_TEMPLATES / name).read_text()
    return re.sub(r"{% include '(.+?)' %}", lambda found: _read_template(found[1]), text)


def _expand(names: str) -> set[str]:
    calls = set()
    for name in names.split():
        if name.startswith("@"):
            calls |= _expand(_system_call_groups()[name])
        else:
            calls.add(name)
    return calls


@cache
def _system_call_groups() -> dict[str, str]:
    """Return the members of each group, as this machine's systemd defines them."""
    listing = subprocess.run(["systemd-analyze", "syscall-filter"], capture_output=True, text=True, check=True).stdout
    without_comments = re.sub(r"#.*", "", listing)
    return dict(re.findall(r"^(@\S+)((?:\n .*)+)", without_comments, re.MULTILINE))
