"""An application with a raftfs node inside, secured by TLS and tokens: python embedded_nodes.py n1|n2|n3

The three instances form a cluster, and increment a shared counter. Any one of them may fail.
"""

import logging
import signal
import sys
import time
from contextlib import suppress

import raftfs
from raftfs.config import AuthConfig, ClientTLS, MemberConfig, PeerTLS

MEMBERS = [  # in production, one machine each
    MemberConfig(id="n1", url="https://127.0.0.1:7405", peer="127.0.0.1:7415"),
    MemberConfig(id="n2", url="https://127.0.0.1:7406", peer="127.0.0.1:7416"),
    MemberConfig(id="n3", url="https://127.0.0.1:7407", peer="127.0.0.1:7417"),
]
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


def run(me: str) -> None:
    with raftfs.Node(configure(me)) as node:
        log.info("waiting for the cluster")  # a new one forms only when all three instances run
        node.wait_ready()

        # The member's certificate has full access. Give the application only the access that it needs.
        with node.client(cert=f"pki/{me}.crt", key=f"pki/{me}.key") as admin:
            token = admin.admin.tokens.create(f"app-{me}", ["writer:/app"], replace=True, timeout=3600)

        with node.client(token=token, deadline_s=3600) as fs:  # calls wait during an outage
            fs.mkdir("/app", exist_ok=True)
            while (status := node.status()).role not in ("stopped", "removed"):
                fs.update("/app/counter", lambda old: b"%d" % (int(old) + 1), default=b"0")
                log.info("incremented the counter; the leader is %s", status.leader)
                time.sleep(0.5)
        sys.exit(status.reason)


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, format="%(name)s: %(message)s")
    logging.getLogger("raftfs.audit").setLevel(logging.WARNING)  # otherwise, the node logs every write
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # leave the blocks, as after Ctrl-C
    with suppress(KeyboardInterrupt):
        run(sys.argv[1])
