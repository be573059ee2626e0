"""Every outgoing HTTPS connection trusts the system's CAs, and no others.

The real command makes each connection, because what a process did at its start can change whom it trusts. OpenSSL
takes the system's CAs from ``SSL_CERT_FILE``. Each test runs with the servers' CA in that file, and with another.
"""

import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import boto3
import pytest

from raftfs import LocalCluster, errors
from raftfs.common.net import certificates
from raftfs.copying.replication.bucket import Bucket
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.interfaces.mount.conftest import skip_unless_mountable, wait_until_mounted
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.support.http_requests import send
from tests.support.issuer import Issuer
from tests.support.ports import free_address
from tests.support.processes import background_process, wait_until_listening
from tests.system.tls.receivers import Receiver, connect_proxy, https_receiver

OTHER_SETTINGS = ("SSL_CERT_DIR", "AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "AWS_PROFILE", "AWS_SESSION_TOKEN")
PROXIES = [None, "https", pytest.param("http", marks=pytest.mark.deep)]
NOT_TRUSTED = ("certificate verify failed", "certificate failed verification", "is not trusted")


@pytest.fixture(scope="module")
def secure() -> Iterator[LocalCluster]:
    """A cluster and an S3 gateway with TLS."""
    with LocalCluster(nodes=1, tls=True, s3=True) as cluster, cluster.client() as fs:
        fs.write("/source/file", b"contents", parents=True)
        yield cluster


@pytest.fixture(scope="module")
def plain() -> Iterator[LocalCluster]:
    """A cluster without TLS, so that a command needs trust only for the connection under test."""
    with LocalCluster(nodes=1, s3=True) as cluster, cluster.client() as fs:
        fs.write("/events/file", b"contents", parents=True)
        yield cluster


@pytest.fixture(scope="module")
def server_tls(secure: LocalCluster) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(secure.ca.parent / "frontend.crt", secure.ca.parent / "frontend.key")
    return context


@dataclass
class Machine:
    """Runs commands on a machine that trusts the servers' CA, or does not."""

    is_trusting: bool
    log: Path

    @contextmanager
    def start(self, *words: object, program: list[str] | None = None) -> Iterator[subprocess.Popen[bytes]]:
        command = [*(program or raftfs_command()), *map(str, words)]
        with (
            self.log.open("ab") as log,
            background_process(command, env=raftfs_environment(), stdout=log, stderr=log) as process,
        ):
            yield process

    def has_rejected(self) -> bool:
        output = self.log.read_text()
        return any(text in output for text in NOT_TRUSTED)

    def run(self, *words: object, program: list[str] | None = None) -> None:
        """Assert that a command succeeds or, without trust, reports the certificate. It may then keep retrying."""
        with self.start(*words, program=program) as process:
            wait_until("the outcome", lambda: process.poll() is not None or self.has_rejected())
            assert (process.poll() == 0) == self.is_trusting, self.log.read_text()
        assert self.has_rejected() != self.is_trusting, self.log.read_text()

    def expect_request(self, receiver: Receiver) -> None:
        wait_until("a request or a rejection", lambda: receiver.targets or self.has_rejected())
        assert bool(receiver.targets) == self.is_trusting, self.log.read_text()


@pytest.fixture(params=[True, False], ids=["trusted", "untrusted"])
def machine(
    request: pytest.FixtureRequest, secure: LocalCluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Machine:
    for name in list(os.environ):
        if name in OTHER_SETTINGS or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    certificates.make_ca(tmp_path / "other")
    monkeypatch.setenv("SSL_CERT_FILE", str(secure.ca if request.param else tmp_path / "other/ca.crt"))
    monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    return Machine(request.param, tmp_path / "log")


@pytest.fixture
def receiver(server_tls: ssl.SSLContext) -> Iterator[Receiver]:
    with https_receiver(server_tls) as started:
        yield started


@pytest.fixture(params=PROXIES, ids=lambda scheme: f"{scheme}-proxy" if scheme else "direct")
def proxy(
    request: pytest.FixtureRequest, machine: Machine, server_tls: ssl.SSLContext, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """Put a proxy into the environment, and assert that the test's connection has used it."""
    if request.param is None:
        yield
        return
    with connect_proxy(server_tls if request.param == "https" else None) as started:
        monkeypatch.setenv("https_proxy", f"{request.param}://127.0.0.1:{started.port}")
        yield
    assert bool(started.targets) == (machine.is_trusting or request.param == "http")


@pytest.fixture
def secret(tmp_path: Path) -> Path:
    (tmp_path / "secret").write_text("whsec_" + "A" * 44)
    return tmp_path / "secret"


@pytest.fixture
def s3_key(secure: LocalCluster, machine: Machine, monkeypatch: pytest.MonkeyPatch) -> str:
    """Put the key of the secure gateway into the environment, and return the gateway's URL."""
    for name, value in secure.s3_environment.items():
        if name != "AWS_CA_BUNDLE":
            monkeypatch.setenv(name, value)
    return secure.s3_environment["AWS_ENDPOINT_URL"]


# Connections to other services


@pytest.mark.usefixtures("proxy")
def test_webhook_of_a_watch(machine: Machine, plain: LocalCluster, receiver: Receiver, secret: Path) -> None:
    webhook = ["--post", f"https://127.0.0.1:{receiver.port}/hook", "--secret", secret]
    with machine.start("watch", "/events", "--since", 0, *webhook, "--endpoint", plain.url):
        machine.expect_request(receiver)


@pytest.mark.sample(2)
@pytest.mark.usefixtures("proxy")
def test_webhook_of_s3_notifications(machine: Machine, receiver: Receiver, secret: Path) -> None:
    address = free_address()
    notify = ["--notify", f"hook=https://127.0.0.1:{receiver.port}/hook", "--notify-secret", secret]
    rule = {"QueueArn": "arn:raftfs:sqs::hook:webhook", "Events": ["s3:ObjectCreated:*"]}
    with LocalCluster(nodes=1) as cluster, cluster.client() as fs:  # a backlog must not reach the next test
        fs.mkdir("/bucket")
        keys = {
            "aws_access_key_id": "key",
            "aws_secret_access_key": fs.admin.tokens.create("key", ["admin:/"], s3=True),
        }
        with (
            machine.start("s3", "run", "--listen", address, *notify, "--endpoint", cluster.url) as gateway,
            closing(boto3.client("s3", endpoint_url=f"http://{address}", region_name="us-east-1", **keys)) as s3,
        ):
            wait_until_listening(address, gateway)
            s3.put_bucket_notification_configuration(
                Bucket="bucket", NotificationConfiguration={"QueueConfigurations": [rule]}
            )
            s3.put_object(Bucket="bucket", Key="file", Body=b"contents")
            machine.expect_request(receiver)


@pytest.mark.sample(2)
@pytest.mark.usefixtures("proxy")
def test_identity_provider(machine: Machine, server_tls: ssl.SSLContext) -> None:
    with (
        Issuer(tls=server_tls) as issuer,
        LocalCluster(nodes=1, providers=[issuer.provider()]) as cluster,
        cluster.client() as fs,
    ):
        fs.admin.bindings.create("staff", "company", "groups", "staff", ["reader:/"])
        if machine.is_trusting:
            assert fs.auth.login_with_jwt(issuer.jwt()).secret
        else:
            with pytest.raises(errors.ProviderUnavailable, match="is not trusted"):
                fs.auth.login_with_jwt(issuer.jwt(), timeout=1)
        assert bool(issuer.requests) == machine.is_trusting


def test_source_of_an_import(machine: Machine, plain: LocalCluster, s3_key: str) -> None:
    machine.run("import", s3_key, "source", "--endpoint", plain.url)
    if machine.is_trusting:
        with plain.client() as fs:
            assert fs.read("/source/file") == b"contents"


@pytest.mark.usefixtures("s3_key")
def test_replication_to_a_bucket(machine: Machine, plain: LocalCluster, secure: LocalCluster) -> None:
    bucket = f"copy-{machine.is_trusting}".lower()
    with secure.client() as fs:
        fs.mkdir(f"/{bucket}")
        machine.run("replicate", "run", "/events", "--once", "--from", plain.url, "--to", f"s3://{bucket}")
        assert fs.exists(f"/{bucket}/events/file") == machine.is_trusting


@pytest.mark.parametrize("machine", [False], indirect=True, ids=["untrusted"])
@pytest.mark.usefixtures("machine", "s3_key")
async def test_bucket_also_trusts_the_cas_of_boto3(secure: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """``SSL_CERT_FILE`` may have only a private CA, while the provider has a public one."""
    monkeypatch.setattr("botocore.httpsession.where", lambda: str(secure.ca))
    with Bucket("s3://source") as bucket:
        assert await bucket.head("file") is not None


def test_kubernetes_api(machine: Machine, plain: LocalCluster, receiver: Receiver) -> None:
    """This connection trusts the CA of the pod's service account, which gets the file of the system's CAs here."""
    script = (
        "mount -t tmpfs none /var/run && account=/var/run/secrets/kubernetes.io/serviceaccount && mkdir -p $account && "
        'echo token >$account/token && cp "$SSL_CERT_FILE" $account/ca.crt && unset SSL_CERT_FILE && '
        f'KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT={receiver.port} exec "$@"'
    )
    unshare = ["unshare", "--map-root-user", "--mount"]
    if subprocess.run([*unshare, "true"], check=False).returncode:
        skip_unsupported("the files of a service account, which need a mount namespace")
    pod = [*unshare, "sh", "-c", script, "sh", *raftfs_command()]
    options = ["--driver-name", "driver", "--secret-namespace", "default", "--endpoint", plain.url]
    with machine.start("csi", "provision", *options, program=pod):
        machine.expect_request(receiver)


# Connections to a cluster


@pytest.mark.parametrize("command", ["cat", pytest.param("stat", marks=pytest.mark.deep)])  # cat has a fast path
def test_command(machine: Machine, secure: LocalCluster, command: str) -> None:
    machine.run(command, "/source/file", "--endpoint", secure.url)


@pytest.mark.deep
def test_replication_to_a_standby(machine: Machine, plain: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    with LocalCluster(nodes=1, tls=True) as standby, standby.client() as fs:
        if machine.is_trusting:
            monkeypatch.setenv("SSL_CERT_FILE", str(standby.ca))
        machine.run("replicate", "run", "/events", "--once", "--from", plain.url, "--to", standby.url)
        assert fs.exists("/events/file") == machine.is_trusting


def test_health_check_of_a_container(machine: Machine, secure: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAFTFS_HEALTH_URL", f"{secure.node_urls['n1']}/livez")
    machine.run(program=[sys.executable, "-m", "raftfs_cli.process.container"])


@pytest.mark.sample(2)
@pytest.mark.parametrize("server", ["frontend", "webdav", "s3"])
def test_server_in_front_of_a_cluster(machine: Machine, secure: LocalCluster, server: str) -> None:
    address = free_address()
    probe = "/?readyz" if server == "webdav" else "/readyz"
    option = "--node" if server == "frontend" else "--endpoint"
    with machine.start(server, "run", "--listen", address, option, secure.node_urls["n1"]) as process:
        wait_until_listening(address, process)
        if machine.is_trusting:
            wait_until("readiness", lambda: send(f"http://{address}", "GET", probe).status == 200)
        else:
            assert send(f"http://{address}", "GET", probe).status == 503


@pytest.mark.deep
def test_mount(machine: Machine, secure: LocalCluster, tmp_path: Path) -> None:
    skip_unless_mountable()
    directory = tmp_path / "mount"
    directory.mkdir()
    if machine.is_trusting:
        with machine.start("mount", "--foreground", secure.url, directory) as process:
            wait_until_mounted(directory, process)
            assert (directory / "source/file").read_bytes() == b"contents"
    else:
        machine.run("mount", "--foreground", secure.url, directory)
