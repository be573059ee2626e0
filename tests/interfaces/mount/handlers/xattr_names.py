"""The names of the extended attributes that a mount provides."""

NAMES = [
    b"DosStream.Zone.Identifier:$DATA", b"dosstream.zone.identifier:$data", b"Case", b"case", b"a:b", b"a%3Ab", b"a:%",
    b"a:%25", b"xattr:a:b", b"s3:sums", b"mode", b"uid", b"mtime", b"inode", b"\xff", b"\xfe", b"%FF", b" a\r\nb ",
    "größe:名前".encode(), b"\xff" * 250, b"{DAV:}getetag", b"\x01",
]  # fmt: skip
