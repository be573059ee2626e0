"""INI inventories and ``-e name=value`` yield strings. ``"false"`` must still mean off, and ``"0"`` no limit.

The second half needs ansible-playbook, which `make test-cluster` installs. Without it, those tests are skipped with a
message, or fail under RAFTFS_TEST_ALL=1.
"""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftfs import limits
from raftfs_cli.main import run
from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

DEPLOY = ROOT / "deploy"
ROLES = DEPLOY / "roles"
SPECS = [yaml.safe_load(path.read_text())["argument_specs"] for path in ROLES.glob("*/meta/argument_specs.yml")]
OPTIONS: dict[str, dict[str, Any]] = {
    name: option for spec in SPECS for entry in spec.values() for name, option in entry["options"].items()
}
SWITCHES = sorted(name for name, option in OPTIONS.items() if option["type"] == "bool")


def uncast_uses(text: str) -> list[str]:
    """Return the lines that use a boolean variable without the ``| bool`` filter."""
    names = "|".join(SWITCHES)
    # `name: value` sets it, and `name=value` is a message
    uncast = re.compile(rf"\b(?:{names})\b(?!: |=| (?:\| default\(false\) )?\| bool\b)")
    return [line for line in text.splitlines() if not line.lstrip().startswith("#") and uncast.search(line)]


def test_every_boolean_variable_is_cast_wherever_it_is_used() -> None:
    assert len(SWITCHES) > 5
    used = [
        *DEPLOY.glob("*.yml"),
        *DEPLOY.glob("plays/*.yml"),
        *ROLES.glob("*/tasks/*.yml"),
        *ROLES.glob("*/vars/*.yml"),
    ]
    used += ROLES.glob("*/templates/*.j2")
    assert {path.name: found for path in used if (found := uncast_uses(path.read_text()))} == {}


def test_boolean_variable_without_a_cast_is_detected() -> None:
    assert uncast_uses("when: not raftfs_insecure") == ["when: not raftfs_insecure"]
    assert uncast_uses("when: not raftfs_insecure | default(false)") == ["when: not raftfs_insecure | default(false)"]
    assert uncast_uses("raftfs_tls_renew: true\nwhen: raftfs_insecure | default(false) | bool") == []


# --- with ansible-playbook -------------------------------------------------------------------------------------------

OFF = ["false", "no", "0", "False"]
ON = ["true", "yes"]
TEMPLATES = [
    "raftfs/templates/node.toml.j2",
    "raftfs/templates/raftfs-node.service.j2",
    "raftfs/templates/raftfs-backup.service.j2",
    "raftfs/templates/raftfs-scrape.yml.j2",
    "raftfs/templates/frontend.toml.j2",
    "raftfs/templates/raftfs-frontend.service.j2",
    "raftfs/templates/raftfs-s3.service.j2",
    "raftfs/templates/raftfs-webdav.service.j2",
    "raftfs/templates/raftfs-mount.service.j2",
    "raftfs/templates/raftfs-replicator.service.j2",
]


def play(
    folder: Path, hosts: dict[str, dict[str, Any]], tasks: list[dict[str, Any]], gateways: Sequence[str] = ()
) -> str:
    """Run tasks with the roles' variables on hosts that are all this machine, and return ansible-playbook's output."""
    bin_dir = Path(sys.executable).parent
    program = shutil.which("ansible-playbook", path=f"{bin_dir}:{os.environ['PATH']}")
    if program is None:
        skip_unsupported("what Ansible makes of strings; ansible-playbook is not here")
    defaults: dict[str, Any] = {}
    for path in ROLES.glob("*/defaults/main.yml"):
        defaults |= yaml.safe_load(path.read_text())
    wheel = folder / "raftfs-1.0-py3-none-any.whl"
    wheel.touch()
    wheel.with_name("python.tar.gz").touch()
    here = {"ansible_connection": "local", "ansible_python_interpreter": sys.executable, "raftfs_address": "192.0.2.1"}
    given = {"raftfs_cluster_id": "files", "raftfs_wheel": str(wheel), "raftfs_root_token": "raftfs_" + "a" * 43}
    groups = {"raftfs_nodes": {"hosts": hosts}, "raftfs_s3": {"hosts": dict.fromkeys(gateways)}}
    inventory = {"all": {"vars": defaults | here | given, "children": groups}}
    (folder / "hosts.yml").write_text(yaml.safe_dump(inventory))
    files = [str(ROLES / role / "vars/main.yml") for role in ("raftfs", "raftfs_frontend")]
    plays = [{"hosts": "all", "gather_facts": False, "vars_files": files, "tasks": tasks}]
    (folder / "play.yml").write_text(yaml.safe_dump(plays))
    environment = os.environ | {"ANSIBLE_CONFIG": str(DEPLOY / "ansible.cfg"), "ANSIBLE_HOME": str(folder / "ansible")}
    done = subprocess.run(
        [program, "--inventory", "hosts.yml", "play.yml"],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    return done.stdout + done.stderr


@pytest.mark.cluster
def test_invalid_number_of_workers_is_rejected_before_anything_is_changed(tmp_path: Path) -> None:
    validate = {"ansible.builtin.import_role": {"name": "raftfs", "tasks_from": "inventory"}}
    counts = {"n1": str(limits.WORKERS_MAX), "n2": limits.WORKERS_MAX + 1, "n3": "many"}
    hosts = {
        name: {"raftfs_webdav_workers": count, "raftfs_address": f"{name}.example.org"}
        for name, count in counts.items()
    }
    output = play(tmp_path, hosts, [validate])
    assert sorted(re.findall(r"^fatal: \[(\w+)", output, re.MULTILINE)) == ["n2", "n3"], output
    assert "must be numbers from 0 to 64, but are 0, 0, many" in output


@pytest.mark.cluster
def test_misspelled_boolean_is_rejected_before_anything_is_changed(tmp_path: Path) -> None:
    validate = {"ansible.builtin.import_role": {"name": "raftfs", "tasks_from": "inventory"}}
    output = play(tmp_path, {"n1": {"raftfs_firewall": "off"}, "n2": {"raftfs_firewall": "ofn"}}, [validate])
    assert "fatal: [n2]" in output, output
    assert "raftfs_firewall" in output
    assert "fatal: [n1]" not in output, output


@pytest.mark.cluster
def test_off_site_step_is_validated_and_gets_its_secrets_unchanged(tmp_path: Path) -> None:
    secret = 'it\'s "secret" $HOME %d \\ `id`\nsecond line'
    step = {"script": 'printf "%s|" "$PASSWORD" "$PORT" "$BACKUP_DIR"', "environment": {"PASSWORD": secret, "PORT": 1}}
    steps = {
        "n1": step,
        "n2": {"script": "true", "enviroment": step["environment"]},
        "n3": {"environment": step["environment"]},
        "n4": step | {"environment": {"not a name": secret}},
        "n5": "restic backup",
    }
    hosts = {
        name: {"raftfs_backup_offsite": one, "raftfs_address": f"{name}.example.org"} for name, one in steps.items()
    }
    template = {"src": str(ROLES / "raftfs/templates/backup-offsite.sh.j2"), "dest": str(tmp_path / "offsite.sh")}
    tasks: list[dict[str, Any]] = [
        {"ansible.builtin.template": template, "when": "inventory_hostname == 'n1'"},
        {"ansible.builtin.group_by": {"key": "raftfs_backups"}},
        {"ansible.builtin.import_role": {"name": "raftfs", "tasks_from": "inventory"}},
    ]
    output = play(tmp_path, hosts, tasks)
    assert sorted(re.findall(r"^fatal: \[(\w+)", output, re.MULTILINE)) == ["n2", "n3", "n4", "n5"], output
    assert "second line" not in output
    printed = subprocess.check_output(["bash", "-eu", tmp_path / "offsite.sh"], text=True)
    assert printed == f"{secret}|1|/var/backups/raftfs|"


PROXY_VARIABLES = {
    f"raftfs_{who}{name}": value
    for who in ("", "frontend_")
    for name, value in (("public_url", "https://files.example.org/store"), ("trusted_proxies", ["127.0.0.1", "::1"]))
}

RECIPIENT = "age1dv03c98q2uqguuzraysadhu93n0haf6256v0ndpfn6w9kf3sjytqmxz7t5"

SOURCE_VARIABLES = {
    "raftfs_other_urls": ["https://192.0.2.9:7401"],
    "raftfs_other_ca": "/a.crt",
    "raftfs_other_cert": "/a.pem",
}


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, str]]:
    """The rendered templates, keyed by the value of all boolean variables: a string, or a real "on" or "off"."""
    folder = tmp_path_factory.mktemp("play")
    words = {f"word-{word}": word for word in OFF + ON} | {"off": False, "on": True}
    hosts = {
        name: {
            **dict.fromkeys(SWITCHES, word),
            **PROXY_VARIABLES,
            **SOURCE_VARIABLES,
            "raftfs_backup_recipients": [RECIPIENT],
            "raftfs_id": "n1",
            "raftfs_requests_per_s": "0",
            "raftfs_frontend_workers": "2",
            "raftfs_s3_workers": "3",
            "raftfs_webdav_workers": "0",
        }
        for name, word in words.items()
    }
    texts = ", ".join(
        f"'{Path(path).name}': lookup('ansible.builtin.template', '{ROLES / path}')" for path in TEMPLATES
    )
    write = {"content": "{{ {%s} | to_json }}" % texts, "dest": "%s/{{ inventory_hostname }}.json" % folder}  # noqa: UP031
    output = play(folder, hosts, [{"ansible.builtin.copy": write}], gateways=["on"])
    assert "failed=0" in output, output
    return {name.removeprefix("word-"): json.loads((folder / f"{name}.json").read_text()) for name in hosts}


@pytest.mark.cluster
def test_tls_is_configured_unless_insecure_is_on(made: dict[str, dict[str, str]]) -> None:
    assert "insecure" not in made["off"]["node.toml.j2"]
    assert "[peer_tls]" in made["off"]["node.toml.j2"]
    assert "require_client_cert = false" in made["off"]["frontend.toml.j2"]
    assert "requests_per_s" not in made["off"]["node.toml.j2"]
    assert "insecure = true" in made["on"]["node.toml.j2"]
    assert "Requires=raftfs-firewall.service" in made["on"]["raftfs-node.service.j2"]


@pytest.mark.cluster
@pytest.mark.parametrize(("name", "port"), [("s3", 7410), ("webdav", 7420)])
def test_gateway_has_both_tls_and_a_token_or_neither(made: dict[str, dict[str, str]], name: str, port: int) -> None:
    for word, tls in (("off", True), ("on", False)):
        unit = made[word][f"raftfs-{name}.service.j2"]
        (words,) = re.findall(r"^ExecStart=\S+/raftfs (.+)$", unit, re.MULTILINE)
        assert run([*words.split(), "--help"]) == 0, "the command has no such option"
        assert f"--listen 192.0.2.1:{port} " in words
        assert ("--tls-cert=" in words, "--insecure" in words) == (tls, not tls)
        assert ("RAFTFS_TOKEN=@/run/credentials/" in unit) == tls


@pytest.mark.cluster
def test_workers_and_local_reads_reach_their_own_service(made: dict[str, dict[str, str]]) -> None:
    def variables(word: str, service: str) -> list[str]:
        unit = made[word][f"raftfs-{service}.service.j2"]
        assert "ReadWritePaths" not in unit
        return re.findall(r"^Environment=RAFTFS_((?:WORKERS|NODE_DATA_DIR)=.*)$", unit, re.MULTILINE)

    assert variables("off", "s3") == ["WORKERS=3"]
    assert variables("on", "s3") == ["NODE_DATA_DIR=/var/lib/raftfs", "WORKERS=3"]
    assert variables("on", "frontend") == ["WORKERS=2"]
    assert variables("on", "webdav") == []


@pytest.mark.cluster
@pytest.mark.parametrize("service", ["frontend", "s3", "webdav"])
def test_settings_around_an_included_template_keep_their_lines(made: dict[str, dict[str, str]], service: str) -> None:
    for word in ("on", "off"):
        lines = made[word][f"raftfs-{service}.service.j2"].splitlines()
        assert "OOMPolicy=continue" in lines
        assert "TimeoutStopSec=60" in lines


@pytest.mark.cluster
@pytest.mark.parametrize("service", ["frontend", "s3", "webdav", "replicator", "backup"])
def test_node_data_is_hidden_except_for_local_reads(made: dict[str, dict[str, str]], service: str) -> None:
    line = "\nInaccessiblePaths=-/var/lib/raftfs\n"
    assert line in made["off"][f"raftfs-{service}.service.j2"]
    assert (line in made["on"][f"raftfs-{service}.service.j2"]) == (service != "s3")


@pytest.mark.cluster
def test_prometheus_scrapes_the_gateways(made: dict[str, dict[str, str]]) -> None:
    nodes, gateways = yaml.safe_load(made["off"]["raftfs-scrape.yml.j2"])["scrape_configs"]
    assert "params" not in nodes
    assert (gateways["job_name"], gateways["params"]) == ("raftfs-gateways", {"metrics": [""]})
    assert gateways["static_configs"][0]["targets"] == ["192.0.2.1:7410"]


@pytest.mark.cluster
def test_mount_uses_a_certificate_only_with_tls(made: dict[str, dict[str, str]]) -> None:
    for word, options in (
        ("off", r"allow_other,ca=\S+/ca.crt,cert=\S+/mount.crt,key=\S+/mount.key"),
        ("on", "allow_other"),
    ):
        (line,) = re.findall(r"^ExecStart=(.+)$", made[word]["raftfs-mount.service.j2"], re.MULTILINE)
        _, *words, source, folder = shlex.split(line)
        assert run([*words, source, folder, "--help"]) == 0, "the command has no such option"
        assert re.fullmatch(f"mount --foreground -o {options}", " ".join(words))
        assert source.endswith("://192.0.2.1:7401:/")
        assert folder == "/mnt/raftfs"


@pytest.mark.cluster
def test_replicator_presents_each_cluster_with_its_own_credentials(made: dict[str, dict[str, str]]) -> None:
    for word, own in (("off", ["ca=ca.crt", "cert=replicator.crt", "key=replicator.key"]), ("on", [])):
        unit = made[word]["raftfs-replicator.service.j2"].replace("/run/credentials/raftfs-replicator.service/", "")
        unit = unit.replace("=/etc/raftfs/tls/", "=")
        (line,) = re.findall(r"^ExecStart=/bin/sh -c (.+)$", unit, re.MULTILINE)
        other = ["ca=other.ca", "cert=other.cert"]
        for command, source, target in zip(
            json.loads(line).split(" && exec "), (other, own), (own, other), strict=True
        ):
            _, *words = shlex.split(command)
            assert run([*words, "--help"]) == 0, "the command has no such option"
            files = [each for each in words[2:-1] if not each.startswith(("--from=", "--to="))]
            assert files == [f"--{each}" for each in source] + [f"--to-{each}" for each in target]
        assert re.findall(r"^LoadCredential=(.+):", unit, re.MULTILINE) == [each.split("=")[1] for each in other]


@pytest.mark.cluster
def test_proxy_settings_reach_nodes_and_frontends(made: dict[str, dict[str, str]]) -> None:
    for name in ("node.toml.j2", "frontend.toml.j2"):
        found = tomllib.loads(made["off"][name])
        assert found["public_url"] == "https://files.example.org/store"
        assert found["trusted_proxies"] == ["127.0.0.1", "::1"]


@pytest.mark.cluster
def test_nodes_get_the_backup_key_of_the_playbooks_unless_the_inventory_has_one(tmp_path: Path) -> None:
    (tmp_path / "backup_secrets.pub").write_text(f"{RECIPIENT}\n")
    given = {
        "default": {},
        "variable": {"raftfs_backup_recipients": ["age1own"]},
        "setting": {"raftfs_node_settings": {"backup_recipients": ["age1own"]}},
    }
    hosts = {name: {"raftfs_tls_dir": str(tmp_path), **values} for name, values in given.items()}
    node = f"lookup('ansible.builtin.template', '{ROLES / TEMPLATES[0]}')"
    content = "{{ {'node': " + node + ", 'needs_key': raftfs_tls_needs.needs_backup_key} | to_json }}"
    tasks = [
        {"ansible.builtin.include_vars": str(ROLES / "raftfs_tls/vars/main.yml")},
        {"ansible.builtin.copy": {"content": content, "dest": f"{tmp_path}/{{{{ inventory_hostname }}}}.json"}},
    ]
    output = play(tmp_path, hosts, tasks)
    for name in given:
        assert (tmp_path / f"{name}.json").exists(), output
        found = json.loads((tmp_path / f"{name}.json").read_text())
        assert found["needs_key"] is (name == "default")
        assert tomllib.loads(found["node"])["backup_recipients"] == [RECIPIENT if name == "default" else "age1own"]


@pytest.mark.cluster
def test_backup_recipients_reach_the_nodes(made: dict[str, dict[str, str]]) -> None:
    assert tomllib.loads(made["off"]["node.toml.j2"])["backup_recipients"] == [RECIPIENT]


@pytest.mark.cluster
@pytest.mark.parametrize(("word", "meant"), [*((word, "off") for word in OFF), *((word, "on") for word in ON)])
def test_string_values_render_like_the_corresponding_booleans(
    made: dict[str, dict[str, str]], word: str, meant: str
) -> None:
    assert made[word] == made[meant]


PROVIDER_SECRET = "client-secret-from-the-vault"


@pytest.mark.cluster
def test_identity_providers_reach_the_node_and_their_secrets_no_output(tmp_path: Path) -> None:
    (ca := tmp_path / "ca.pem").write_text("first")
    company: dict[str, object] = {"name": "company", "issuer": "https://login.example.org", "client_id": "raftfs"}
    company |= {"ca": str(ca), "client_auth": "client_secret_post", "device_flow": False}
    pods = {"name": "pods", "issuer": "kubernetes", "audiences": ["raftfs"], "keys_file": str(ca)}
    given = {"raftfs_providers": [company, pods], "raftfs_provider_secrets": {"company": PROVIDER_SECRET}}
    names = ("node.toml.j2", "raftfs-node.service.j2")
    texts = [f"{{{{ lookup('ansible.builtin.template', '{ROLES}/raftfs/templates/{name}') }}}}" for name in names]
    content = "\n=====\n".join(texts)
    write = {"content": content, "dest": f"{tmp_path}/{{{{ inventory_hostname }}}}.txt"}
    output = play(tmp_path, {"n1": given}, [{"ansible.builtin.copy": write}])
    assert "failed=1" not in output, output
    config, unit = (tmp_path / "n1.txt").read_text().split("\n=====\n")
    assert PROVIDER_SECRET not in config + unit + output
    (tmp_path / "node.toml").write_text(config)
    assert run(["node", "check", "--config", str(tmp_path / "node.toml")]) == 0
    first, second = tomllib.loads(config)["auth"]["providers"]
    assert (first["client_auth"], first["device_flow"]) == ("client_secret_post", False)
    loaded = re.findall(r"^LoadCredential=(provider-.+):/etc/raftfs/\1$", unit, re.MULTILINE)
    assert [first["client_secret_file"], first["ca"], second["keys_file"]] == [
        f"/run/credentials/raftfs-node.service/{name}" for name in loaded
    ]


@pytest.mark.cluster
def test_private_gateway_is_scraped_on_loopback(tmp_path: Path) -> None:
    template = {"src": str(ROLES / "raftfs/templates/raftfs-scrape.yml.j2"), "dest": str(tmp_path / "scrape.yml")}
    hosts = {"n1": {"raftfs_s3_listen": "127.0.0.1"}}
    output = play(tmp_path, hosts, [{"ansible.builtin.template": template}], gateways=["n1"])
    assert "failed=0" in output, output
    assert '["127.0.0.1:7410"]' in (tmp_path / "scrape.yml").read_text()


@pytest.mark.deep
def test_linked_chunk_disk_is_writable_for_the_node_and_hidden_from_a_frontend(tmp_path: Path) -> None:
    seen = {"chunk_disk": {"path": "/srv/hdd/n1", "mount": "/srv/hdd", "hidden": "/srv/hdd/n1"}}
    tasks = [
        {
            "ansible.builtin.template": {
                "src": f"{ROLES}/raftfs/templates/raftfs-{name}.service.j2",
                "dest": f"{tmp_path}/{name}",
            }
        }
        for name in ("node", "frontend")
    ]
    output = play(tmp_path, {"n1": {"raftfs_seen": seen}}, tasks)
    assert "failed=0" in output, output
    assert {"After=srv-hdd.mount", "ReadWritePaths=-/srv/hdd/n1"} <= set((tmp_path / "node").read_text().splitlines())
    assert "\nInaccessiblePaths=-/srv/hdd/n1\n" in (tmp_path / "frontend").read_text()
