"""Transfers that stall are complete afterwards: through WebDAV, and on the node as tus uploads and share links."""

import random
import time
from contextlib import ExitStack
from urllib.parse import urljoin

from raftfs import limits
from raftfs.common.net.client_pace import STEADY_CLIENT_PAUSE_S_MAX
from tests.interfaces.webdav.conftest import DavClient, DavCluster
from tests.support.slow_http import start_request, wait_until_spilled

DATA = random.Random(1).randbytes(limits.CHUNK_BYTES + 300_000)
SENT_AT_ONCE = 300_000


def test_stalled_transfers_of_each_kind(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    fs, node_url = cluster.fs, cluster.fs.options.endpoints[0]
    fs.write(f"{folder}/video", DATA)
    link = urljoin(node_url, "/s/" + fs.shares.create(f"{folder}/video").partition("/s/")[2])
    tus = {"Authorization": f"Bearer {cluster.token}", "Tus-Resumable": "1.0.0"}
    with ExitStack() as stack:
        creation = {**tus, "Upload-Length": str(len(DATA))}
        created = start_request(stack, "POST", f"{node_url}/v1/uploads?path={folder}/tus", creation).getresponse()
        tus |= {"Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}
        sizes = {"short": 900_000, "long": len(DATA), "tus": len(DATA)}
        uploads = {
            name: start_request(stack, "PUT", f"{drive.url}{folder}/{name}", drive.headers, sizes[name])
            for name in ("short", "long")
        }
        uploads["tus"] = start_request(stack, "PATCH", urljoin(node_url, created.headers["Location"]), tus, len(DATA))
        for upload in uploads.values():
            upload.send(DATA[:SENT_AT_ONCE])
        downloads = [
            start_request(stack, "GET", url, headers).getresponse()
            for url, headers in ((f"{drive.url}{folder}/video", drive.headers), (link, {}))
        ]
        starts = [download.read(1000) for download in downloads]
        time.sleep(1.2 * STEADY_CLIENT_PAUSE_S_MAX)
        wait_until_spilled(spools=4)  # the long WebDAV upload has one on the gateway and one on the node
        for start, download in zip(starts, downloads, strict=True):
            assert start + download.read() == DATA
        for name, upload in uploads.items():
            upload.send(DATA[SENT_AT_ONCE : sizes[name]])
            assert upload.getresponse().status == (204 if name == "tus" else 201)
            assert fs.read(f"{folder}/{name}") == DATA[: sizes[name]]
