"""The WebDAV server and its configuration."""

from contextlib import AsyncExitStack
from typing import NamedTuple

from raftfs.client.caller_authenticator import CallerAuthenticator
from raftfs.common.http.gateway_server import GatewayServer
from raftfs.common.http.host_names import AllowedHosts
from raftfs.common.net.tls import Credentials
from raftfs.interfaces.webdav.admission import WebdavAdmissionPolicy
from raftfs.interfaces.webdav.gateway import WebdavGateway
from raftfs.limits import REQUEST_DEADLINE_S_DEFAULT


class WebdavConfig(NamedTuple):
    """Server settings. ``listen`` is host:port (0 for any port). ``host_names`` are additional names of the server."""

    listen: str
    tls: Credentials | None = None
    deadline_s: float = REQUEST_DEADLINE_S_DEFAULT
    host_names: tuple[str, ...] = ()


class WebdavServer(GatewayServer):
    name = "WebDAV server"
    route = "webdav"
    admission_policy = WebdavAdmissionPolicy()

    def __init__(self, config: WebdavConfig, auth: CallerAuthenticator) -> None:
        super().__init__(config.listen, config.tls)
        self._config, self._auth = config, auth

    def create_app(self, stack: AsyncExitStack) -> WebdavGateway:
        stack.push_async_callback(self._auth.close)
        self._auth.track_members()
        config = self._config
        given = [config.listen, *config.host_names, *self._auth.endpoints]
        hosts = None if config.tls is not None else AllowedHosts(given, "the --host-name option of `raftfs webdav run`")
        return WebdavGateway(self._auth, config.deadline_s, hosts)

    async def verify_scraper(self, authorization: str) -> None:
        await self._auth.verify(authorization)
