"""The default command and the health check of the container image, which runs either a node or a single server.

The health check runs this module every few seconds, so it imports only the standard library.
"""

import os
import sys
from collections.abc import Mapping
from typing import Final, NoReturn
lazy import ssl
lazy from urllib.request import urlopen

NODE_CONFIG: Final = "/etc/raftfs/node.toml"
NODE_HEALTH_URL: Final = "http://127.0.0.1:7401/livez"
"""The image's value of RAFTFS_HEALTH_URL."""
SERVE_HEALTH_URL: Final = "http://127.0.0.1:7410/readyz"
_SERVE_VARIABLES: Final = ("RAFTFS_S3_KEY", "RAFTFS_S3_KEY_FILE", "RAFTFS_APPLY", "RAFTFS_NODE_CONFIG")


def default_command(variables: Mapping[str, str], *, has_node_config: bool) -> list[str]:
    """Return the arguments for a container that was given none."""
    if has_node_config and not variables.get("RAFTFS_NODE_CONFIG"):
        return ["node", "run", "--config", NODE_CONFIG]
    return ["serve", "--dir=/var/lib/raftfs", "--listen=0.0.0.0:7400", "--s3-listen=0.0.0.0:7410", "--insecure"]


def health_url(variables: Mapping[str, str], *, has_node_config: bool) -> str:
    """Return RAFTFS_HEALTH_URL, unless it has the image's value and the container is set up as a single server."""
    url = variables.get("RAFTFS_HEALTH_URL", NODE_HEALTH_URL)
    is_serve = _has_serve_variables(variables) and "serve" in default_command(
        variables, has_node_config=has_node_config
    )
    return SERVE_HEALTH_URL if is_serve and url == NODE_HEALTH_URL else url


def _has_serve_variables(variables: Mapping[str, str]) -> bool:
    return any(variables.get(name) for name in _SERVE_VARIABLES)


def exec_default_command() -> NoReturn:
    """Replace ``raftfs container`` with the default command."""
    arguments = default_command(os.environ, has_node_config=os.path.lexists(NODE_CONFIG))
    if arguments[0] == "serve" and not _has_serve_variables(os.environ):
        _warn(f"{NODE_CONFIG} is not mounted, so this container runs a single server")
    elif arguments[0] == "node" and _has_serve_variables(os.environ):
        _warn(f"running only a node; to serve S3 too, set RAFTFS_NODE_CONFIG={NODE_CONFIG}")
    if arguments[0] == "serve" and os.path.ismount("/data"):
        _warn("the volume at /data, where MinIO keeps its data, is NOT used; mount the data volume at /var/lib/raftfs")
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:-1], *arguments])


def _warn(text: str) -> None:
    print(f"raftfs: {text}", file=sys.stderr, flush=True)


def _check_health() -> None:
    url = health_url(os.environ, has_node_config=os.path.lexists(NODE_CONFIG))
    context = ssl.create_default_context(cafile=os.environ.get("RAFTFS_CA")) if url.startswith("https") else None
    if context is not None:  # as in ``tls.verifying_context``
        context.verify_flags = ssl.VERIFY_X509_TRUSTED_FIRST | ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        urlopen(url, timeout=4, context=context).close()
    except OSError as error:
        sys.exit(f"{url}: {error}")


if __name__ == "__main__":
    _check_health()
