"""An application with a raftfs node inside, secured by TLS and tokens: python embedded_nodes.py n1|n2|n3

The three instances form a cluster, and increment a shared counter. Any one of them may fail.
"""

import asyncio
import logging
import signal
import sys
from contextlib import suppress

import raftfs
from raftfs.config import AuthConfig, ClientTLS, MemberConfig, PeerTLS

MEMBERS = [  # in production, one machine each
    MemberConfig(id="n1", url="https://127.0.0.1:7405", peer="127.0.0.1:7415"),
    MemberConfig(id="n2", url="https://127.0.0.1:7406", peer="127.0.0.1:7416"),
    MemberConfig(id="n3", url="https://127.0.0.1:7407", peer="127.0.0.1:7417"),
]
URLS = [member.url for member in MEMBERS]
CA = "pki/ca.crt"
log = logging.getLogger("app")


def configure(me: str) -> raftfs.NodeConfig:
    return raftfs.NodeConfig(
        id=me,
        cluster_id="counter",
        data_dir=f"data/{me}",
        members=MEMBERS,
        peer_tls=PeerTLS(cert=f"pki/{me}.crt", key=f"pki/{me}.key", ca=CA),
        client_tls=ClientTLS(cert=f"pki/{me}.crt", key=f"pki/{me}.key", ca=CA),
        auth=AuthConfig(),  # every client needs a token or a certificate
    )


async def create_token(me: str) -> str:
    """Use the member's certificate, which has full access, to give the application only the access that it needs."""
    async with raftfs.AsyncClient(URLS, ca=CA, cert=f"pki/{me}.crt", key=f"pki/{me}.key") as fs:
        log.info("waiting for the cluster")  # a new one forms only when all three instances run
        return await fs.admin.tokens.create(f"app-{me}", ["writer:/app"], replace=True, timeout=3600)


async def application(me: str) -> None:
    async with raftfs.AsyncClient(URLS, ca=CA, token=await create_token(me)) as fs:
        await fs.mkdir("/app", exist_ok=True)
        while True:
            await fs.update("/app/counter", lambda old: b"%d" % (int(old) + 1), default=b"0")
            log.info("incremented the counter")
            await asyncio.sleep(0.5)


async def run(me: str) -> None:
    async with raftfs.Node(configure(me)) as node, asyncio.TaskGroup() as tasks:
        tasks.create_task(node.wait())  # raises if the node fails, which stops the application too
        tasks.create_task(application(me))


async def main(me: str) -> None:
    logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")
    logging.getLogger("raftfs.audit").setLevel(logging.WARNING)  # otherwise, the node logs every write
    instance = asyncio.create_task(run(me))
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, instance.cancel)
    with suppress(asyncio.CancelledError):
        await instance


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
