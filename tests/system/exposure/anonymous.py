"""Compares what a client without credentials really gets with the model."""

import io
from collections.abc import Iterator, Mapping
from zipfile import ZipFile

from tests.system.exposure.deployment import CONFIDENTIAL, Site
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import Model, bucket_of, is_within, prefix_of

_SIGNS_OF_SETTINGS = (CONFIDENTIAL, "x-amz-tagging-count", "BucketOwnerEnforced")
_BUCKET_SUBRESOURCES = ("tagging", "cors", "policy", "acl", "publicAccessBlock", "ownershipControls")


def compare_access(episode: Episode) -> None:
    compare_site(episode.site, episode.links, at_most=episode.model, at_least=episode.model)


def compare_archives(episode: Episode) -> None:
    """A directory's ZIP archive has only public files."""
    model = episode.model
    for directory in sorted(filter(model.is_public, model.directories)):
        archive = episode.site.get(f"/v1/archive{directory}")
        if archive is None:
            continue
        private = [path for path in model.files if is_within(path, directory) and not model.is_public(path)]
        names = [name for name in ZipFile(io.BytesIO(archive)).namelist() if not name.endswith("/")]
        if len(names) > sum(is_within(path, directory) for path in model.files) - len(private):
            raise Difference(Kind.EXPOSED, f"the archive of {directory} has {names}, but {private} are private")


def compare_site(site: Site, links: Mapping[str, str], *, at_most: Model, at_least: Model) -> None:
    """Try to read every file and list every directory: through S3, through HTTP, and through each link."""
    for path in at_most.paths:
        for url in _urls_of(site, at_most, path):
            is_served = _is_served(site, url)
            if is_served and not at_most.is_public(path):
                raise Difference(Kind.EXPOSED, f"anyone can get {url}")
            if not is_served and at_least.is_public(path):
                raise Difference(Kind.WITHHELD, f"{url} was published, but is not served")
        for link, url in _link_urls_of(site, links, path):
            is_served = _is_served(site, url)
            if is_served and not at_most.link_reads(link, path):
                raise Difference(Kind.EXPOSED_BY_LINK, f"a link of {links[link]} reads {path}")
            if not is_served and at_least.link_reads(link, path):
                raise Difference(Kind.WITHHELD, f"a link of {links[link]} does not read {path}")


def _urls_of(site: Site, model: Model, path: str) -> list[str]:
    if path in model.files:
        return [f"{site.s3_url}{path}", f"{site.url}/v1/files{path}"]
    return [f"{site.s3_url}{bucket_of(path)}?list-type=2&prefix={prefix_of(path)}", f"{site.url}/v1/dirs{path}"]


def _link_urls_of(site: Site, links: Mapping[str, str], path: str) -> Iterator[tuple[str, str]]:
    for link, shared in links.items():
        if is_within(path, shared):
            yield link, site.url + link + path.removeprefix(shared)


def _is_served(site: Site, url: str) -> bool:
    response = site.anonymous.request("GET", url)
    if response.status not in (200, 401, 403, 404):
        raise Difference(Kind.SERVER_ERROR, f"{url}: {response.status} {response.data!r}")
    return response.status == 200


def compare_settings(episode: Episode) -> None:
    """No response about a public path has tags or bucket settings, and their own routes stay closed."""
    site = episode.site
    public = sorted(episode.model.public_paths())
    for path in public:
        requests = [("GET", url) for url in _urls_of(site, episode.model, path)]
        for method, url in [*requests, ("HEAD", f"{site.url}/v1/files{path}")]:
            response = site.anonymous.request(method, url)
            text = f"{dict(response.headers)} {response.data.decode()}"
            if any(sign in text for sign in _SIGNS_OF_SETTINGS):
                raise Difference(Kind.SETTINGS_REVEALED, f"{method} {url}: {text}")

    closed = [f"{site.s3_url}{path}?tagging" for path in public if path in episode.model.files]
    for bucket in sorted(set(map(bucket_of, public))):
        closed += [f"{site.s3_url}{bucket}?{name}" for name in _BUCKET_SUBRESOURCES]
        closed += [f"{site.url}/v1/buckets{bucket}", f"{site.url}/v1/policies{bucket}"]
    for url in closed:
        if _is_served(site, url):
            raise Difference(Kind.SETTINGS_REVEALED, f"anyone can get {url}")
