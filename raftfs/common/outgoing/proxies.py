"""The proxy and the ``.netrc`` credentials for requests to other services: webhooks and identity providers.

aiohttp's ``trust_env`` would look them up in the default executor, and would bypass an ``https://`` proxy.
"""

from urllib.request import getproxies, proxy_bypass

from aiohttp.helpers import netrc_from_env
from yarl import URL

from raftfs.errors import ConfigError


def proxy_for(url: URL) -> URL | None:
    """Return the proxy that the environment names for ``url``. Blocks. Raises ConfigError."""
    proxy = getproxies().get(url.scheme)
    if not proxy or proxy_bypass(url.host or ""):
        return None
    try:
        return with_netrc_credentials(URL(proxy))
    except ValueError:  # its message may include a password
        raise ConfigError(f"the variable {url.scheme.upper()}_PROXY is not a valid URL") from None


def with_netrc_credentials(url: URL) -> URL:
    """Add the user name and password that ``.netrc`` has for the host, unless the URL has its own. Blocks."""
    if url.host is None or url.user is not None or url.password is not None:
        return url
    netrc = netrc_from_env()
    found = None if netrc is None else netrc.authenticators(url.host)
    if found is None:
        return url
    login, account, password = found
    return url.with_user(login or account).with_password(password)
