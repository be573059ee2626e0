"""Guessing the content type from a file name."""

import mimetypes
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.client.http.encoding import guess_content_type


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/site/index.html", "text/html"),
        ("/A B.JPG", "image/jpeg"),
        ("/a.svg", "image/svg+xml"),
        ("/a.webp", "image/webp"),
        ("/notes.txt", "text/plain; charset=utf-8"),
        ("/table.csv", "text/csv; charset=utf-8"),
        ("/page.html.gz", None),
        ("/data:text/html,x", None),
        ("/html", None),
        ("/.html", None),
    ],
)
def test_content_type_is_guessed_from_the_extension(path: str, expected: str | None) -> None:
    assert guess_content_type(path) == expected


def test_local_mime_type_registrations_are_ignored() -> None:
    mimetypes.add_type("text/x-mine", ".mine")
    assert guess_content_type("/a.mine") is None


async def test_put_guesses_the_content_type_but_write_does_not(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    (tmp_path / "a.png").touch()
    (tmp_path / "b").touch()
    assert (await fs.put(tmp_path / "b", f"{folder}/b.html", parents=True)).content_type == "text/html"
    given = await fs.put(tmp_path / "a.png", f"{folder}/a.png", content_type="image/x-mine")
    assert given.content_type == "image/x-mine"
    await fs.put_tree(tmp_path, folder)
    assert [entry.content_type async for entry in fs.list(folder)] == [
        "image/png",
        "application/octet-stream",
        "text/html",
    ]
    assert (await fs.write(f"{folder}/c.html", b"")).content_type == "application/octet-stream"
