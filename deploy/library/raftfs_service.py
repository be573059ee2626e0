"""An Ansible module that tracks the inputs that a service reads only when it starts: its release, unit, configuration,
systemd credentials and CA. A server could reload its CA, but would keep the connections that the old one authorized.

``state`` is one of:

- ``compared``: return ``is_running``, and ``has_to_start`` if it is not, or was started with other inputs. In check
  mode, ``planned`` has the texts of the files that a real run would have written, and ``is_changed`` stands for others.
- ``recorded``: note that the service has started with the present inputs.
- ``saved``: keep the unit and configuration, until the service has started with those that replace them.
- ``restored``: put them back.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule

_MEMBER = re.compile(r"^\[\[members\]\]\n(id = .*\n)(?:\w+ = .*\n?)*", re.MULTILINE)


class Inputs:
    """The files of one service."""

    def __init__(self, service: str, etc: Path, units: Path, release: str) -> None:
        self._unit = units / f"raftfs-{service}.service"
        self._config = etc / f"{service}.toml"
        self._ca = etc / "tls/ca.crt"
        self._subject = etc / f"tls/{service}.subject"  # exists once a revoked certificate has been replaced
        self._applied = etc / f"{service}.applied"
        self._saved = etc / f"{service}.saved"
        self._release = release

    def have_changed(self, planned: Mapping[str, str]) -> bool:
        wanted = self._digest(planned)
        # The saved files reveal manual edits, with which an operator may have restarted the service.
        return wanted != _read(self._applied).strip() or wanted != self._digest(self._saved_texts())

    def record(self) -> None:
        _replace(self._applied, f"{self._digest({})}\n")
        self.discard_saved()

    def save(self) -> None:
        if self._unit.exists() and self._config.exists() and not self._saved.exists():
            _replace(self._saved, json.dumps({str(path): _read(path) for path in (self._unit, self._config)}))

    def restore(self) -> None:
        for path, text in self._saved_texts().items():
            _replace(Path(path), text)

    def discard_saved(self) -> None:
        self._saved.unlink(missing_ok=True)

    def _saved_texts(self) -> dict[str, str]:
        return json.loads(_read(self._saved) or "{}")

    def _digest(self, substitutes: Mapping[str, str]) -> str:
        def read(path: Path | str) -> str:
            return substitutes.get(str(path), _read(Path(path)))

        unit = read(self._unit)
        credentials = re.findall(r"^LoadCredential=[^:]+:(.+)$", unit, re.MULTILINE)
        lines = [*unit.splitlines(), *_without_other_members(read(self._config)).splitlines()]
        settings = [line for line in lines if line and not line.startswith("#")]
        inputs = [self._release, settings, read(self._ca), *map(read, credentials)]
        if subject := read(self._subject):
            inputs.append(subject)
        return hashlib.sha256(json.dumps(inputs).encode()).hexdigest()


def _without_other_members(config: str) -> str:
    """A node learns of the other members from the log."""
    top_level = config.partition("[[members]]")[0]
    return _MEMBER.sub(lambda member: member[0] if f"\n{member[1]}" in f"\n{top_level}" else "", config)


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8", "surrogateescape")
    except FileNotFoundError:
        return ""


def _replace(path: Path, text: str) -> None:
    """Replace a file atomically, and keep its permissions."""
    temporary = path.with_name(f".{path.name}.new")
    temporary.touch(0o600)
    with temporary.open("w", encoding="utf-8", errors="surrogateescape") as stream:
        if path.exists():
            before = path.stat()
            os.fchown(stream.fileno(), before.st_uid, before.st_gid)
            os.fchmod(stream.fileno(), before.st_mode)
        stream.write(text)
        stream.flush()
        os.fsync(stream.fileno())
    temporary.replace(path)


def _sees_hidden_directory(module: AnsibleModule, unit: str) -> bool:
    """A directory that was deleted and created again, as for a replaced member, is hidden only after a restart."""
    output = module.run_command(["systemctl", "show", "--property=MainPID,InaccessiblePaths", unit], check_rc=True)[1]
    properties = dict(line.split("=", 1) for line in output.splitlines())
    process = f"/proc/{properties['MainPID']}"
    for entry in properties.get("InaccessiblePaths", "").split():
        path = os.path.realpath(entry.lstrip("-+"))
        # Some containers allow neither a sandbox nor a look into it. A restart would not help there.
        with suppress(FileNotFoundError, PermissionError):
            has_sandbox = not os.path.samefile(f"{process}/ns/mnt", "/proc/1/ns/mnt")
            if has_sandbox and os.path.samefile(f"{process}/root{path}", path):
                return True
    return False


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "name": {"required": True},
            "state": {"required": True, "choices": ["compared", "recorded", "saved", "restored"]},
            "etc": {"type": "path", "required": True},
            "release": {"default": ""},
            "planned": {"type": "dict", "default": {}},
            "is_changed": {"type": "bool", "default": False},
        },
        supports_check_mode=True,
    )
    given = module.params
    inputs = Inputs(given["name"], Path(given["etc"]), Path("/etc/systemd/system"), given["release"])
    if given["state"] == "compared":
        unit = f"raftfs-{given['name']}"
        is_running = module.run_command(["systemctl", "is-active", unit])[0] == 0
        has_to_start = not is_running or given["is_changed"] or inputs.have_changed(given["planned"])
        has_to_start = has_to_start or _sees_hidden_directory(module, unit)
        if not has_to_start and not module.check_mode:
            inputs.discard_saved()
        result = {"is_running": is_running, "has_to_start": has_to_start}
        if has_to_start and module.check_mode:
            text = f"{unit} would be {'restarted' if is_running else 'started'}"
            module.exit_json(changed=True, msg=text, diff={"prepared": text}, **result)
        module.exit_json(changed=False, **result)
    if not module.check_mode:
        if given["state"] == "recorded":
            inputs.record()
        elif given["state"] == "saved":
            inputs.save()
        else:
            inputs.restore()
            module.run_command(["systemctl", "daemon-reload"], check_rc=True)
    module.exit_json(changed=given["state"] != "saved")


if __name__ == "__main__":
    main()
