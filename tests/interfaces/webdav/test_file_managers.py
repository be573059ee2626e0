"""Replays the requests that Finder and Explorer send when users copy, edit and save files.

The sequences follow the source of Apple's webdavfs, Microsoft's [MS-WDV] and [MS-WDVME], and sabre.io/dav/clients.
"""

from tests.interfaces.webdav.conftest import DavClient, DavCluster

XML = '<?xml version="1.0" encoding="utf-8"?>\n'
FINDER_PROPFIND = (
    f'{XML}<D:propfind xmlns:D="DAV:">\n<D:prop>\n<D:getlastmodified/>\n<D:getcontentlength/>\n<D:creationdate/>\n'
    "<D:resourcetype/>\n</D:prop>\n</D:propfind>\n"
)
FINDER_QUOTA_PROPFIND = (
    f'{XML}<D:propfind xmlns:D="DAV:">\n<D:prop>\n<D:quota-available-bytes/>\n<D:quota-used-bytes/>\n<D:quota/>\n'
    "<D:quotaused/>\n</D:prop>\n</D:propfind>\n"
)
FINDER_LOCK = (
    f'{XML}<D:lockinfo xmlns:D="DAV:">\n<D:lockscope><D:exclusive/></D:lockscope>\n'
    "<D:locktype><D:write/></D:locktype>\n<D:owner>\n<D:href>http://www.apple.com/webdav_fs/</D:href>\n</D:owner>\n</D:lockinfo>\n"
)
EXPLORER_LOCK = (
    '<?xml version="1.0" encoding="utf-8" ?><D:lockinfo xmlns:D="DAV:"><D:lockscope><D:exclusive/></D:lockscope>'
    "<D:locktype><D:write/></D:locktype><D:owner><D:href>OFFICE-PC\\ada</D:href></D:owner></D:lockinfo>"
)
TIMES = {
    "Win32CreationTime": "Fri, 18 Dec 2026 09:40:11 GMT",
    "Win32LastAccessTime": "Sun, 20 Dec 2026 09:40:11 GMT",
    "Win32LastModifiedTime": "Sat, 19 Dec 2026 09:40:11 GMT",
    "Win32FileAttributes": "00000020",
}
EXPLORER_PROPPATCH = (
    '<?xml version="1.0" encoding="utf-8" ?><D:propertyupdate xmlns:D="DAV:" xmlns:Z="urn:schemas-microsoft-com:">'
    f"<D:set><D:prop>{''.join(f'<Z:{name}>{value}</Z:{name}>' for name, value in TIMES.items())}</D:prop></D:set>"
    "</D:propertyupdate>"
)


def test_finder_request_sequence_succeeds(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    """Finder connects, copies a file with an umlaut into a new directory, reopens it, and deletes the directory."""
    drive.headers["User-Agent"] = "WebDAVFS/3.0.0 (03008000) Darwin/24.0.0 (arm64)"
    options = drive("OPTIONS", folder, Accept="*/*")
    assert options.status == 200
    assert "2" in options.headers["DAV"].replace(" ", "").split(","), "else it mounts read-only"
    assert drive("PROPFIND", f"{folder}/", FINDER_PROPFIND, Depth="0", Content_Type="text/xml").status == 207
    (quota,) = drive("PROPFIND", f"{folder}/", FINDER_QUOTA_PROPFIND, Depth="0").properties().values()
    assert int(quota["{DAV:}quota-available-bytes"]) > 0
    for name in ("._.", ".DS_Store", ".hidden", "mach_kernel", ".Spotlight-V100", ".metadata_never_index"):
        assert drive("PROPFIND", f"{folder}/{name}", FINDER_PROPFIND, Depth="0").status == 404

    assert drive("MKCOL", f"{folder}/untitled folder/").status == 201
    moved = f"{drive.url}{folder}/Bu%CC%88cher/"
    assert drive("MOVE", f"{folder}/untitled folder/", Destination=moved, Overwrite="F").status == 201
    for name, data in (("Pru\u0308fung.pdf", b"%PDF" * 300_000), ("._Pru\u0308fung.pdf", b"\0\5\x16\7" * 1024)):
        path = f"{folder}/Bu\u0308cher/{name}"
        assert drive("PUT", path, b"").status == 201
        locked = drive("LOCK", path, FINDER_LOCK, Depth="0", Timeout="Second-600", Content_Type="text/xml")
        assert locked.status == 200
        held = f"({locked.headers['Lock-Token']})"
        pieces = (data[at : at + 65536] for at in range(0, len(data), 65536))
        sent = drive("PUT", path, pieces, If=held, X_Expected_Entity_Length=str(len(data)), Transfer_Encoding="chunked")
        assert sent.status == 204
        assert drive("LOCK", path, If=held, Timeout="Second-600").status == 200
        assert drive("UNLOCK", path, Lock_Token=held[1:-1]).status == 204
        assert drive("GET", path, Range="bytes=0-4095").body == data[:4096]
        short = drive("PUT", path, iter([b"%PDF"]), X_Expected_Entity_Length="99", Transfer_Encoding="chunked")
        assert short.status == 400
        assert cluster.fs.read(path) == data
    listed = drive("PROPFIND", f"{folder}/Bu\u0308cher/", FINDER_PROPFIND, Depth="1").properties()
    assert [found.get("{DAV:}getcontentlength") for found in listed.values()] == [None, "4096", "1200000"]
    assert drive("DELETE", f"{folder}/Bu\u0308cher/").status == 204


def test_explorer_request_sequence_succeeds(drive: DavClient, folder: str, cluster: DavCluster) -> None:
    """Explorer maps the drive and copies a document to it. Word then saves the document through a temporary file."""
    drive.headers["User-Agent"] = "Microsoft-WebDAV-MiniRedir/10.0.26100"
    options = drive("OPTIONS", "/", translate="f")
    assert (options.status, options.headers["MS-Author-Via"]) == (200, "DAV")
    for path in ("/", folder):
        assert drive("PROPFIND", path, b"", Depth="0", translate="f").status == 207
    assert drive("PROPFIND", f"{folder}/desktop.ini", b"", Depth="0").status == 404

    path = f"{folder}/Angebot & Preise (1).docx"
    assert drive("PUT", path, b"", translate="f").status == 201
    locked = drive("LOCK", path, EXPLORER_LOCK, Timeout="Second-3600", translate="f")
    assert (locked.status, b"OFFICE-PC\\ada" in locked.body) == (200, True)
    held = f"({locked.headers['Lock-Token']})"
    assert drive("PROPPATCH", path, EXPLORER_PROPPATCH, If=held).status == 207
    assert drive("HEAD", path, translate="f").headers["Content-Length"] == "0"
    assert drive("PUT", path, b"PK" * 1000, If=held, translate="f").status == 204
    assert drive("PROPPATCH", path, EXPLORER_PROPPATCH, If=held).status == 207
    assert drive("UNLOCK", path, Lock_Token=held[1:-1]).status == 204
    found = list(drive("PROPFIND", folder, b"", Depth="1", translate="f").properties().values())[1]
    assert {name: found[f"{{urn:schemas-microsoft-com:}}{name}"] for name in TIMES} == TIMES
    assert found["{DAV:}getcontentlength"] == "2000"

    temporary = f"{folder}/~WRD0000.tmp"
    assert drive("PUT", temporary, b"PK" * 2000).status == 201
    assert drive("MOVE", path, Destination=f"{drive.url}{folder}/~WRL0001.tmp", Overwrite="F").status == 201
    target = f"{drive.url}{folder}/Angebot%20&%20Preise%20(1).docx"
    assert drive("MOVE", temporary, Destination=target, Overwrite="F").status == 201
    assert drive("DELETE", f"{folder}/~WRL0001.tmp").status == 204
    assert {entry.path: entry.size for entry in cluster.fs.list(folder)} == {path: 4000}
