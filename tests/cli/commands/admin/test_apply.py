"""``raftfs apply``, and S3 keys with a chosen secret on the command line."""

import asyncio
import io
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client
from raftfs.common.net.tokens import make_token
from raftfs.errors import ConfigError
from raftfs.models.lifecycle import LifecycleRule
from raftfs.testing import LocalCluster
from raftfs_cli.provisioning.apply_file import load_apply_file
from raftfs_cli.provisioning.reconciler import Change, Reconciler
from raftfs_cli.terminal import exit_codes
from tests.cli.conftest import CliResult, Raftfs
from tests.docs.conftest import code_blocks
from tests.support.iam_policies import allow, policy
from tests.support.repository import ROOT

SECRET = "correct horse"
KEY = '[[keys]]\nid = "app"\ngrants = []\n'
DIRECTORY = '[[directories]]\npath = "/b"\n'


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1, auth=True) as cluster:
        yield cluster


@pytest.fixture
def fs(cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setenv("RAFTFS_TOKEN", f"@{cluster.token}")
    monkeypatch.setenv("APP_SECRET", SECRET)
    with cluster.client() as client:
        yield client


def apply(raftfs: Raftfs, text: str, *options: str) -> CliResult:
    Path("store.toml").write_text(text)
    done = raftfs("apply", "store.toml", *options)
    assert SECRET not in done.out + done.err
    return done


def converge(raftfs: Raftfs, text: str) -> list[str]:
    """Apply a file and return the actions. A dry run must predict them, and a second run must find nothing to do."""
    runs = [apply(raftfs, text, "--json", *options) for options in (["--dry-run"], [], [])]
    assert [run.err for run in runs] == ["", "", ""]
    planned, made, again = (json.loads(run.out) for run in runs)
    assert (planned["changes"], made["changed"]) == (made["changes"], True)
    assert again == {"changed": False, "dry_run": False, "changes": []}
    return [change["action"] for change in made["changes"]]


def test_example_of_the_manual_is_applied_once(raftfs: Raftfs, fs: Client) -> None:
    file, session = (block.text for block in code_blocks((ROOT / "docs/how-to/apply.md").read_text()))
    first, second = (part.strip() for part in session.split("$ raftfs apply store.toml")[1:])
    before = fs.revision()
    assert apply(raftfs, file, "--dry-run").out.endswith("10 changes to make (dry run)\n")
    assert fs.revision() == before
    assert apply(raftfs, "\ufeff" + file.replace("\n", "\r\n")).out.strip() == first
    revision, tokens = fs.revision(), fs.admin.tokens.list()
    assert apply(raftfs, file).out.strip() == second
    assert (fs.revision(), fs.admin.tokens.list()) == (revision, tokens)
    assert fs.admin.quotas.show("/uploads").bytes_max == 50 * 2**30
    assert fs.admin.lifecycle.show("/logs").rules == [
        LifecycleRule(id="week", expire_s=7 * 86_400, noncurrent_s=86_400)
    ]
    assert fs.admin.tokens.s3_secret("my_app") == SECRET


def test_what_the_file_does_not_mention_stays(raftfs: Raftfs, fs: Client) -> None:
    other = LifecycleRule(id="other", expire_s=10**6)
    fs.mkdir("/kept")
    fs.admin.quotas.set("/kept", files_max=5, bytes_max=9)
    fs.admin.lifecycle.set("/kept", [other])
    fs.shares.create("/kept", public=True)
    converge(raftfs, '[[directories]]\npath = "/kept"\nquota_bytes = "unlimited"')
    assert (fs.admin.quotas.show("/kept").files_max, fs.admin.quotas.show("/kept").bytes_max) == (5, None)
    assert fs.admin.lifecycle.show("/kept").rules == [other]
    assert not fs.buckets.show("kept").expendable_history
    assert "/kept" in [share.path for share in fs.shares.list()]


def test_rules_are_the_complete_list(raftfs: Raftfs, fs: Client) -> None:
    directory = '[[directories]]\npath = "/expiring"\nrules = '
    converge(raftfs, directory + '[{id = "week", expire = "7d"}, {id = "old", keep = 3}]')
    converge(raftfs, directory + '[{id = "year", expire = "365d"}, {id = "old", keep = 3}]')
    assert [rule.id for rule in fs.admin.lifecycle.show("/expiring").rules] == ["year", "old"]
    converge(raftfs, directory + "[]")
    assert fs.admin.lifecycle.show("/expiring").rules == []


@pytest.mark.parametrize("name", ["declared", "Not_For_AWS"])
def test_new_bucket_gets_the_same_defaults_as_from_the_library(raftfs: Raftfs, fs: Client, name: str) -> None:
    control = fs.buckets.create(f"control-{len(name)}")
    assert converge(raftfs, f'[[directories]]\npath = "/{name}"') == ["create directory"]
    assert fs.buckets.show(name).expendable_history
    assert fs.stat(f"/{name}").metadata == fs.stat(f"/{control.name}").metadata


@pytest.mark.parametrize("setting", ["expendable_history = false", "versioning = true", "object_lock = true"])
def test_settings_of_a_new_bucket_override_the_default(raftfs: Raftfs, fs: Client, setting: str) -> None:
    name = f"with-{setting[:6]}"
    converge(raftfs, f'[[directories]]\npath = "/{name}"\n{setting}')
    assert not fs.buckets.show(name).expendable_history
    fs.buckets.delete(name)


def test_public_access_changes_in_every_direction(raftfs: Raftfs, fs: Client) -> None:
    for public in ("read", "list", "read", "no", "list", "no"):
        converge(raftfs, f'[[directories]]\npath = "/site"\npublic = "{public}"')
        found = [share.listing for share in fs.shares.list() if share.path == "/site"]
        assert found == {"read": [False], "list": [True], "no": []}[public]


def test_directory_is_not_reported_private_while_its_parent_exposes_it(raftfs: Raftfs, fs: Client) -> None:
    inner = '[[directories]]\npath = "/shop/orders"\npublic = "no"\n'
    fs.mkdir("/shop/orders", parents=True)
    fs.shares.create("/shop", public=True)
    assert "/shop/orders is still public through the public share of /shop" in apply(raftfs, inner).err
    assert "the public share of /shop remains" in raftfs("share", "revoke-acls", "/shop/orders").err
    assert converge(raftfs, f'{inner}[[directories]]\npath = "/shop"\npublic = "no"') == ["end public access"]
    for pattern, is_exposed in (("images/*", False), ("o*", True)):
        statement = {**allow("GetObject", f"shop/{pattern}"), "Principal": "*"}
        fs.buckets.set_policy("shop", policy(statement))
        assert (apply(raftfs, inner).code != 0) == is_exposed


def test_directory_is_not_reported_private_while_something_in_it_is_public(raftfs: Raftfs, fs: Client) -> None:
    text = '[[directories]]\npath = "/blog"\npublic = "no"\n[[directories]]\npath = "/blog/css"\npublic = "read"\n'
    converge(raftfs, text)
    fs.write("/blog/draft", b"x", public=True)
    assert "through the ACL public-read of /blog/draft" in apply(raftfs, text).err
    fs.shares.set_public("/blog/draft", False)
    fs.shares.create("/blog/draft", public=True)
    assert "through the public share of /blog/draft" in apply(raftfs, text).err


def test_changed_secret_and_grants_converge(raftfs: Raftfs, fs: Client) -> None:
    text = '[[keys]]\nid = "rotated"\nsecret_file = "secret"\ngrants = ["{}:/a/"]'
    Path("secret").write_text("first secret\r\n")
    assert converge(raftfs, text.format("writer")) == ["create"]
    assert fs.admin.tokens.s3_secret("rotated") == "first secret"
    Path("secret").write_text(SECRET)
    assert converge(raftfs, text.format("reader")) == ["change secret, grants"]
    assert fs.admin.tokens.s3_secret("rotated") == SECRET


def test_only_a_new_secret_keeps_the_service_accounts_of_a_key(raftfs: Raftfs, fs: Client) -> None:
    text = '[[keys]]\nid = "parent"\nsecret_file = "secret"\ngrants = ["writer:/b", "{}:/a"]'
    Path("secret").write_text("first secret")
    converge(raftfs, text.format("writer"))
    account = fs.admin.service_accounts.create("child", SECRET, parent="parent")
    Path("secret").write_text("second secret")
    assert converge(raftfs, text.format("writer")) == ["change secret (keeps the service accounts child)"]
    assert fs.admin.tokens.s3_secret("parent") == "second secret"
    assert fs.admin.service_accounts.list("parent") == [account]
    assert converge(raftfs, text.format("admin")) == ["change grants (revokes the service accounts child)"]
    assert fs.admin.service_accounts.list("parent") == []

    fs.admin.service_accounts.create("child", SECRET, parent="parent")
    assert "revokes its service accounts: child" in raftfs("token", "create", "parent", "--s3", "--replace").err
    assert fs.admin.service_accounts.list("parent") == []


def test_users_policies_and_tokens_converge(raftfs: Raftfs, fs: Client) -> None:
    text = """
        policies = [{name = "web", file = "web.json"}]
        users = [{id = "ann", secret_file = "secret", policies = ["web"], enabled = false}]
        service_accounts = [{id = "job", parent = "ann", secret_file = "secret", policy = '%s'}]
        tokens = [{name = "ci", secret_file = "token", grants = ["put,get:/web"]}]
    """
    read = policy(allow("GetObject", "web/*"))
    Path("web.json").write_text(read)
    Path("secret").write_text("first secret")
    Path("token").write_text(make_token())
    assert converge(raftfs, text % read) == ["create"] * 4
    Path("web.json").write_text(json.dumps(json.loads(read), indent=2))
    assert apply(raftfs, text % read).out == "nothing to change\n"

    Path("web.json").write_text(policy(allow("PutObject", "web/*")))
    Path("secret").write_text(SECRET)
    Path("token").write_text(make_token())
    changed = (text % "").replace('["web"], enabled = false', '["web", "readonly"], enabled = true')
    actions = ["change secret", "change document", "change secret, policies, status", "change secret, policy"]
    assert converge(raftfs, changed) == actions
    assert fs.admin.service_accounts.show("job").grants == fs.admin.users.show("ann").grants
    assert fs.admin.tokens.s3_secret("job") == SECRET
    in_the_way = apply(raftfs, KEY.replace("app", "ann") + 'secret_file = "secret"')
    assert "key ann: a user or a service account has this name" in in_the_way.err


def test_commands_manage_users(raftfs: Raftfs, fs: Client) -> None:
    Path("read.json").write_text(policy(allow("GetObject", "docs/*")))
    assert raftfs("policy", "set", "docs", "read.json").out.startswith("docs: get")
    secret = raftfs("user", "create", "bob", "docs").out.strip()
    assert raftfs("user", "create", "bob").code == exit_codes.CONFLICT
    assert fs.admin.tokens.s3_secret("bob") == secret
    assert raftfs("user", "edit", "bbo", "--secret-env=APP_SECRET").code == exit_codes.NOT_FOUND
    assert raftfs("service-account", "create", "cron", "bob", "--policy=read.json", "--secret-env=APP_SECRET").code == 0
    Path("empty.json").touch()
    assert raftfs("service-account", "edit", "cron", "--policy=empty.json").code == exit_codes.USAGE
    assert raftfs("user", "edit", "bob", "--disable").out == "bob: changed; it is disabled\n"
    assert "user (disabled)" in raftfs("token", "list").out
    assert raftfs("policy", "delete", "docs").code == exit_codes.CONFLICT
    assert raftfs("user", "delete", "bob").code == 0
    assert "cron" not in raftfs("service-account", "list").out


def test_object_lock_is_enabled_but_never_disabled(raftfs: Raftfs, fs: Client) -> None:
    text = '[[directories]]\npath = "/vault"\n'
    assert converge(raftfs, text + "object_lock = true")[1:] == ["enable versioning", "enable object lock"]
    converge(raftfs, text + 'object_lock = true\ndefault_retention = {mode = "governance", days = 3}')
    assert apply(raftfs, text + "object_lock = true").out == "nothing to change\n"
    assert [(one.mode, one.days) for one in fs.admin.retention.show_all()] == [("governance", 3)]
    for line in ("object_lock = false", "versioning = false"):
        assert apply(raftfs, text + line).code == exit_codes.CONFLICT
    assert converge(raftfs, text + "object_lock = true\ndefault_retention = {}") == ["set default retention"]


def test_cluster_wide_defaults_converge(raftfs: Raftfs, fs: Client) -> None:
    converge(raftfs, '[settings]\nsnapshot_every_s = "6h"\n[default_cors]\norigins = ["https://example.org"]')
    assert (fs.admin.cluster.settings().snapshot_every_s, fs.admin.cluster.cors()) == (21_600, ["https://example.org"])


def test_all_features_converge_together(raftfs: Raftfs, fs: Client) -> None:
    text = """
        [settings]
        snapshot_every_s = "1d"
        snapshot_keep_s = "2d"
        snapshot_locked = false
        retention_days_max = 4000
        [default_cors]
        origins = ["https://b.example.org", "https://A.example.org", "https://b.example.org"]
        [[directories]]
        path = "/all"
        object_lock = true
        default_retention = {mode = "compliance", years = 1}
        quota_files = 0
        public = "list"
        cors = [{origins = ["*"], methods = ["PUT", "GET"], expose_headers = ["ETag"], max_age_s = 0}]
        rules = [
            {id = "z", keep = 2, prefix = "é/", tags = {b = "1", a = ""}, larger_than = 0, smaller_than = "1M"},
            {id = "a", expire = "90s", enabled = false},
        ]
        [[directories]]
        path = "/all/inner"
        public = "read"
        [[keys]]
        id = "all"
        secret_env = "APP_SECRET"
        grants = ["reader:/all/", "writer:/all/inner", "reader:/all"]
        requests_per_s = 5
    """
    before = fs.revision()
    assert apply(raftfs, text, "--check").out == "store.toml is valid\n"
    assert fs.revision() == before
    converge(raftfs, text)


def test_file_or_token_in_the_way_is_reported_and_kept(raftfs: Raftfs, fs: Client) -> None:
    fs.write("/b", b"data")
    fs.admin.tokens.create("app")
    assert "/b: a file has this path" in apply(raftfs, DIRECTORY).err
    assert "key app: a token that is not an S3 key" in apply(raftfs, KEY + 'secret_env = "APP_SECRET"').err
    assert [one.s3 for one in fs.admin.tokens.list() if one.name == "app"] == [False]


async def test_concurrent_runs_are_safe(cluster: LocalCluster, fs: Client, home: Path) -> None:
    (home / "store.toml").write_text(
        '[[directories]]\npath = "/raced"\nversioning = true\npublic = "list"\nrules = [{id = "a", expire = "9d"}]\n'
        '[[keys]]\nid = "raced"\nsecret_env = "APP_SECRET"\ngrants = []'
    )
    wanted, changes = load_apply_file(home / "store.toml"), list[Change]()
    async with AsyncClient(cluster.url) as client:
        await asyncio.gather(*(Reconciler(client, lambda _: None).apply(wanted) for _ in range(4)))
        await Reconciler(client, changes.append).apply(wanted)
        assert len((await client.stat("/raced")).metadata["s3:versioned"].split()) == 1
    assert changes == []


def test_token_create_reads_a_chosen_secret(raftfs: Raftfs, fs: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("secret").write_text("from a file\n")
    monkeypatch.setattr("sys.stdin", io.StringIO("from a pipe\n"))
    sources = {
        "from a file": "--secret-from=secret",
        "from a pipe": "--secret-from=-",
        SECRET: "--secret-env=APP_SECRET",
    }
    for secret, option in sources.items():
        assert raftfs("token", "create", "chosen", "--s3", "--replace", option).out == "created S3 key chosen\n"
        assert fs.admin.tokens.s3_secret("chosen") == secret
    for option in ("--secret-from=missing", "--secret-env=MISSING"):
        assert raftfs("token", "create", "other", "--s3", option).code == exit_codes.USAGE


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (DIRECTORY + "versoning = true", "directories.0.versoning: unknown field; did you mean versioning"),
        ("[settings]\nhistory_age = 1", "did you mean history_age_s"),
        (DIRECTORY + 'rules = [{id = "a", expire = "6m"}]', "6mo for months"),
        (DIRECTORY + 'rules = [{id = "a", expire = 7}]', "rules.0.expire: '7' is not a duration"),
        (DIRECTORY + 'rules = [{id = "a"}]', "a rule needs at least one of expire"),
        (DIRECTORY + 'quota_bytes = "1,5 GB"', "quota_bytes: '1,5 GB' is not a size"),
        (DIRECTORY + "public = true", "public: must be 'no', 'read' or 'list'"),
        (DIRECTORY + 'default_retention = {mode = "compliance", days = 1}', "requires object_lock"),
        ("directories = [{path = '/b/c', object_lock = true}, {path = '/b', object_lock = true}]", "applies to /b/c"),
        (DIRECTORY + DIRECTORY.replace("/b", "/b/"), "the directory /b is listed more than once"),
        ('[[directories]]\npath = "/a/b"\nversioning = true', "apply only to buckets"),
        ('[[directories]]\npath = "/a/../b"', "directories.0.path"),
        (KEY + f'secret = "{SECRET}"', "keys.0.secret: unknown field"),
        (KEY + f'secret_env = "{SECRET}"', "must be the name of a variable"),
        (KEY + 'secret_env = "NOT_SET"', "key app: the environment variable NOT_SET is not set"),
        (KEY + 'secret_file = "store.toml"', "8 to 128 printable"),
        ("policies = [{name = 'p', document = '{\"Statement\": [{}]}'}]", "(?i)policy p: statement 1"),
        ("policies = [{name = 'p', file = 'missing'}]", "policy p: cannot read missing"),
        ("tokens = [{name = 't', grants = [], secret_file = 'store.toml'}]", "token t: store.toml has no raftfs token"),
        (KEY + 'secret_env = "A"\n[[users]]\nid = "app"\nsecret_env = "A"', "app is listed more than once"),
        (KEY.replace("[]", '["write:/a"]'), "is not a valid permission"),
    ],
)
def test_invalid_file_is_rejected_with_the_reason(tmp_path: Path, text: str, message: str) -> None:
    (tmp_path / "store.toml").write_text(text)
    with pytest.raises(ConfigError, match=message) as raised:
        load_apply_file(tmp_path / "store.toml")
    assert SECRET not in str(raised.value)


def test_choices_are_accepted_in_any_case(tmp_path: Path) -> None:
    file = tmp_path / "apply.toml"
    file.write_text("""
        [[directories]]
        path = "/photos"
        public = "READ"
        quota_bytes = "Unlimited"
        history_age = "UNLIMITED"
        ownership = "objectwriter"
        object_lock = true
        default_retention = { mode = "GOVERNANCE", days = 1 }
        cors = [{ origins = ["*"], methods = ["get"] }]
        tags = { public = "READ" }
    """)
    [spec] = load_apply_file(file).directories
    assert (spec.public, spec.ownership, spec.default_retention.mode) == ("read", "ObjectWriter", "governance")
    assert (spec.cors[0].methods, spec.quota_bytes, spec.tags) == (["GET"], None, {"public": "READ"})


def test_syntax_error_names_the_file_and_the_line(tmp_path: Path) -> None:
    file = tmp_path / "apply.toml"
    file.write_text("[[directories]]\npath = \u201c/a\u201d\n", encoding="utf-8")
    with pytest.raises(ConfigError, match=r"apply\.toml is not valid TOML: Invalid value \(at line 2, column 8\)$"):
        load_apply_file(file)


def test_values_that_never_work_are_rejected_before_any_change(raftfs: Raftfs, fs: Client) -> None:
    directory = '[[directories]]\npath = "/typos"\n'
    key = '[[keys]]\nid = "typos"\nsecret_env = "APP_SECRET"\ngrants = ["reader:/typos/a "]\n'
    cors = 'cors = [{ origins = ["https://example.org/"], methods = ["GET"] }]\n'
    for options in (["--dry-run"], []):
        assert "never matches" in apply(raftfs, directory + cors, *options).err
        assert "create it first" in apply(raftfs, directory + key, *options).err
    assert not fs.exists("/typos")
    assert converge(raftfs, '[[directories]]\npath = "/typos/a "\n' + key) == ["create directory", "create"]
