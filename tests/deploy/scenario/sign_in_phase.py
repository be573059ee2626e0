"""A phase of the deploy test: single sign-on with an issuer on the test network, which has its own CA and a secret."""

import ssl
from typing import Final

from raftfs import AsyncClient
from raftfs.common.net import certificates
from tests.deploy.harness.fleet import HUB_ADDRESS
from tests.deploy.scenario.runner import CheckFailed, Scenario
from tests.support.issuer import Issuer

_CLIENT_SECRET: Final = "client-secret-from-the-vault"
_APPLY_FILE: Final = """\
[[directories]]
path = "/team"

[[bindings]]
name = "staff"
provider = "company"
claim = "groups"
value = "staff"
grants = ["writer:/team"]
"""


async def single_sign_on(trial: Scenario) -> None:
    """Add a provider and a binding to the running cluster, sign in as a person and as a workload, and remove the
    provider again."""
    site, folder = trial.site, trial.folder / "issuer"
    folder.mkdir()
    certificates.make_ca(folder)
    certificates.issue(folder, "issuer", hosts=[HUB_ADDRESS])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "issuer.crt", folder / "issuer.key")
    (folder / "store.toml").write_text(_APPLY_FILE)
    with Issuer(tls=tls, host=HUB_ADDRESS) as issuer:
        issuer.client_secret = _CLIENT_SECRET
        variables = {
            "raftfs_providers": [issuer.provider(ca=str(folder / "ca.crt"))],
            "raftfs_provider_secrets": {"company": _CLIENT_SECRET},
            "raftfs_apply_file": str(folder / "store.toml"),
        }
        first = await site.play("site.yml", variables=variables)
        await _sign_in(trial, issuer)
        again = await site.play("site.yml", variables=variables)
    if again.changed_hosts:
        raise CheckFailed(f"the second run changed something: {again.changed_hosts}")
    pattern = f"[{_CLIENT_SECRET[0]}]{_CLIENT_SECRET[1:]}"  # sudo logs this command, which must not match itself
    search = (
        f"journalctl --no-pager --all | grep '{pattern}'; "
        f"grep -rlsI -D skip '{pattern}' /etc /home /root /tmp | xargs stat --format '%a %U %n'"
    )
    found = await site.run("n1", search, check=False)
    if found.strip() != "600 root /etc/raftfs/provider-company.secret":
        raise CheckFailed(f"the client secret is in {found}")
    if _CLIENT_SECRET in first.output + again.output:
        raise CheckFailed("the client secret is in the output of the playbook")
    await site.play("site.yml")
    if left := await site.run("n1", "ls /etc/raftfs | grep provider-", check=False):
        raise CheckFailed(f"the files of a removed provider remain: {left}")
    async with site.connect() as client:
        await client.admin.bindings.delete("staff")  # or the doctor would report a binding without a provider
    await trial.wait_for_writes()


async def _sign_in(trial: Scenario, issuer: Issuer) -> None:
    site = trial.site
    script = "raftfs login --no-browser && echo person | raftfs put - /team/person && raftfs logout"
    await site.run(
        "f1", f"export RAFTFS_ENDPOINTS={site.cluster.urls['f1']} RAFTFS_CA=/etc/raftfs/tls/ca.crt; {script}"
    )
    for name in site.members:
        async with AsyncClient(site.cluster.urls[name], ca=site.trust.bundle, jwt=issuer.jwt(sub=name)) as workload:
            if (found := await workload.read("/team/person")) != b"person\n":
                raise CheckFailed(f"a workload that signed in at {name} reads {found!r}")
