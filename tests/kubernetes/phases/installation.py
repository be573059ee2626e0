"""Phases of the Kubernetes test: installing the chart, what it runs, and installing it again."""

import aiohttp

from tests.kubernetes.harness.cluster import expect
from tests.kubernetes.scenario import KubernetesScenario
from tests.support.repository import ROOT


async def install(scenario: KubernetesScenario) -> None:
    """Run the manual's three commands in a namespace that admits only restricted pods, and start the clients."""
    release = scenario.release
    await scenario.kubernetes.enforce("restricted")
    await _install_and_upload(scenario)
    release.cluster.tls = release.tls()
    await scenario.start_clients(release.cluster, release.connect)
    await scenario.write_large_file()


async def _install_and_upload(scenario: KubernetesScenario) -> None:
    await scenario.release.follow_manual("Install", "helm install")
    async with scenario.release.connect() as client:
        uploaded = await client.read("/uploads/README.md")
        expect(uploaded == (ROOT / "README.md").read_bytes(), "the file that was uploaded over S3 has changed")
        await client.remove("/uploads/README.md")


async def check_services(scenario: KubernetesScenario) -> None:
    """Enable WebDAV, which restarts no member. Every Service serves over TLS, and only with credentials."""
    release, before = scenario.release, await scenario.release.pod_uids()
    await release.upgrade({"webdav.enabled": True, "webdav.replicas": 1})
    expect(await release.pod_uids() == before, "enabling WebDAV has restarted members")
    token = (release.secrets / "admin.token").read_text().strip()
    basic, bearer = {"auth": aiohttp.BasicAuth("admin", token)}, {"headers": {"Authorization": f"Bearer {token}"}}
    requests = [
        ("PUT", "webdav", "/uploads/dav", {"data": b"over WebDAV", **basic}, 201, b""),
        ("GET", "frontend", "/v1/files/uploads/dav", bearer, 200, b"over WebDAV"),
        ("GET", "webdav", "/uploads/dav", {}, 401, b""),
        ("GET", "frontend", "/v1/files/uploads/dav", {}, 401, b""),
        ("GET", release.members[0], "/v1/files/uploads/dav", {}, 401, b""),
        ("GET", "s3", "/uploads/dav", {}, 403, b"AccessDenied"),
    ]
    await scenario.wait_for_server("webdav")
    async with aiohttp.ClientSession() as session:
        for method, server, path, options, status, text in requests:
            async with session.request(method, release.urls[server] + path, ssl=release.tls(), **options) as response:
                body = await response.read()
            expect(response.status == status and text in body, f"{method} {response.url}: {response.status} {body!r}")


async def check_hardening(scenario: KubernetesScenario) -> None:
    """The kernel confirms that no server has root, a capability, a writable root file system or an API token."""
    kubernetes, checked = scenario.kubernetes, set()
    for pod in await kubernetes.list("pods", f"{scenario.release.selector},!job-name"):
        if "deletionTimestamp" in pod["metadata"]:
            continue
        name = pod["metadata"]["name"]
        status = dict(
            line.split(":", 1) for line in (await kubernetes.execute(name, "cat", "/proc/1/status")).splitlines()
        )
        found = {key: set(status[key].split()) for key in ("Uid", "Gid", "CapBnd", "NoNewPrivs", "Seccomp")}
        expected = {"Uid": {"7400"}, "Gid": {"7400"}, "CapBnd": {"0" * 16}, "NoNewPrivs": {"1"}, "Seccomp": {"2"}}
        expect(found == expected, f"{name} runs with {found}")
        mounts = [line.split() for line in (await kubernetes.execute(name, "cat", "/proc/1/mounts")).splitlines()]
        options = {mount[1]: mount[3].split(",") for mount in mounts}
        expect("ro" in options["/"], f"{name} can write to its root file system")
        expect(not any("serviceaccount" in path for path in options), f"{name} has a token for the Kubernetes API")
        checked.add(pod["metadata"]["labels"]["app.kubernetes.io/component"])
    expect(checked == {"members", "frontend", "s3", "webdav"}, f"only these were checked: {checked}")
    plain_pod = ("run", "plain", f"--image={scenario.release.image}", "--dry-run=server")
    expect("violates PodSecurity" in await kubernetes.kubectl(*plain_pod, must_fail=True), "any pod is admitted")


async def reinstall(scenario: KubernetesScenario) -> None:
    """Uninstall, and repeat the commands of the installation. The cluster resumes from its volumes."""
    await scenario.write_large_file()
    await scenario.release.uninstall()
    expect(not await scenario.release.pod_uids(), "members run after the uninstallation")
    await _install_and_upload(scenario)
    await scenario.expect_recovery()
