"""Thumbnails of images in all supported formats, and errors for other files."""

import asyncio
import io
import struct
import subprocess
import sys
import zlib
from pathlib import Path
from typing import Any

import pytest
from PIL import Image, features

from raftfs.limits import THUMBNAIL_PICTURE_BYTES_MAX, THUMBNAIL_SIDE_PIXELS
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.service.files import thumbnail_worker
from raftfs.server.service.files.thumbnails import THUMBNAILS_WAITING_MAX
from tests.server.api.calls import ApiDriver
from tests.support.raw_http import RawResponse

RED, BLUE = (220, 30, 20), (20, 40, 200)


def two_colour_image(kind: str, mode: str = "RGB", size: tuple[int, int] = (1200, 600), **options: Any) -> bytes:
    """Return an encoded image that is red on the left and blue on the right."""
    image = Image.new("RGB", size, RED)
    image.paste(BLUE, (size[0] // 2, 0, *size))
    target = io.BytesIO()
    image.convert(mode).save(target, kind, **options)
    return target.getvalue()


def grey_16_bit_png() -> bytes:
    """Return an image that is dark on the left and light on the right."""
    row = struct.pack("<H", 10_000) * 450 + struct.pack("<H", 60_000) * 450
    image = Image.frombytes("I;16", (900, 300), row * 300)
    target = io.BytesIO()
    image.save(target, "PNG")
    return target.getvalue()


async def get_thumbnail(api: ApiDriver, path: str, **headers: str) -> RawResponse:
    """Use a long timeout: a thumbnail can take seconds on a machine that is busy with other tests."""
    return await api.send("GET", f"/v1/thumbnails/{path}", Raftfs_Timeout="60", **headers)


async def thumbnail_of(api: ApiDriver, data: bytes, name: str = "p") -> Image.Image:
    assert (await api("PUT", f"files/{name}", data))[0] in (200, 201)
    response = await get_thumbnail(api, name)
    assert response.status == 200, response.body
    assert response.headers["Content-Type"] == "image/webp"
    image = Image.open(io.BytesIO(response.body))
    assert image.format == "WEBP"
    assert max(image.size) <= THUMBNAIL_SIDE_PIXELS
    return image


def pixel_is_near(image: Image.Image, position: tuple[int, int], colour: tuple[int, ...]) -> bool:
    found = image.convert("RGB").getpixel(position)
    assert isinstance(found, tuple)
    return all(abs(one - other) < 40 for one, other in zip(found, colour, strict=True))


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("kind", "mode"),
    [
        ("JPEG", "RGB"),
        ("JPEG", "CMYK"),
        ("PNG", "RGB"),
        ("PNG", "P"),
        ("PNG", "RGBA"),
        ("GIF", "P"),
        ("BMP", "RGB"),
        ("TIFF", "RGB"),
        ("TIFF", "CMYK"),
        ("WEBP", "RGB"),
        ("PPM", "RGB"),
    ],
)
async def test_thumbnail_is_generated_for_each_format_and_colour_mode(api: ApiDriver, kind: str, mode: str) -> None:
    image = await thumbnail_of(api, two_colour_image(kind, mode), "a%20b%3F%C3%A9%0A.x")
    assert image.size == (400, 200)
    assert pixel_is_near(image, (50, 100), RED)
    assert pixel_is_near(image, (350, 100), BLUE)


async def test_thumbnail_honours_exif_orientation(api: ApiDriver) -> None:
    exif = Image.Exif()
    exif[0x0112] = 6  # the top is on the right
    for kind in ("JPEG", "PNG", "WEBP", "TIFF"):
        image = await thumbnail_of(api, two_colour_image(kind, exif=exif))
        assert image.size == (200, 400), kind
        assert pixel_is_near(image, (100, 50), RED), kind
        assert pixel_is_near(image, (100, 350), BLUE), kind


async def test_thumbnail_handles_16_bit_grey_and_transparency(api: ApiDriver) -> None:
    grey = await thumbnail_of(api, grey_16_bit_png())
    assert pixel_is_near(grey, (50, 50), (39, 39, 39))
    assert pixel_is_near(grey, (350, 50), (234, 234, 234))
    clear = Image.new("RGBA", (500, 500), (0, 0, 0, 0))
    target = io.BytesIO()
    clear.save(target, "PNG")
    assert (await thumbnail_of(api, target.getvalue())).convert("RGBA").getpixel((9, 9)) == (0, 0, 0, 0)


async def test_thumbnail_of_an_animation_shows_the_first_frame(api: ApiDriver) -> None:
    frames = [Image.new("RGB", (30, 20), colour) for colour in (RED, BLUE)]
    for kind in ("GIF", "WEBP"):
        target = io.BytesIO()
        frames[0].save(target, kind, save_all=True, append_images=frames[1:])
        image = await thumbnail_of(api, target.getvalue())
        assert image.size == (30, 20), "nothing is made larger"
        assert pixel_is_near(image, (15, 10), RED)


async def test_thumbnail_etag_changes_only_with_the_image_content(api: ApiDriver) -> None:
    await thumbnail_of(api, two_colour_image("PNG"))
    first = await get_thumbnail(api, "p")
    tag = first.headers["ETag"]
    known = await get_thumbnail(api, "p", If_None_Match=tag)
    assert (known.status, known.body) == (304, b"")
    await api("PATCH", "files/p", {"metadata": {"a": "b"}})
    assert (await get_thumbnail(api, "p", If_None_Match=tag)).status == 304, "the same bytes"
    await api("PUT", "files/p", two_colour_image("PNG", "L"))
    changed = await get_thumbnail(api, "p", If_None_Match=tag)
    assert changed.status == 200
    assert changed.body != first.body


def decompression_bomb(width: int, height: int) -> bytes:
    """Return a tiny PNG that declares a huge number of pixels."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    head = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", head) + chunk(b"IDAT", zlib.compress(b"")) + chunk(b"IEND", b"")


@pytest.mark.sample(3)
@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "not an image"),
        (b"plain text", "not an image"),
        (two_colour_image("JPEG")[:900], "corrupt"),
        (two_colour_image("PNG")[:-500], "corrupt"),
        (decompression_bomb(40_000, 40_000), "40000 × 40000 pixels"),
        (b"%!PS-Adobe-3.0 EPSF-3.0\n%%BoundingBox: 0 0 9 9\n", "not an image"),
        (bytes(THUMBNAIL_PICTURE_BYTES_MAX + 1), "bytes"),
    ],
    ids=["empty", "text", "half JPEG", "half PNG", "too many pixels", "a program", "too long"],
)
async def test_corrupt_oversized_or_non_image_file_has_no_thumbnail(api: ApiDriver, data: bytes, reason: str) -> None:
    assert (await api("PUT", "files/p.png", data))[0] == 201
    for _ in range(2):
        status, problem = await api("GET", "thumbnails/p.png", Raftfs_Timeout="60")
        assert (status, problem["code"]) == (415, "no_thumbnail")
        assert reason in problem["detail"]


async def test_thumbnail_of_a_directory_or_missing_path_is_an_error(api: ApiDriver) -> None:
    await api("PUT", "dirs/d")
    assert (await api("GET", "thumbnails/d"))[0] == 409
    assert (await api("GET", "thumbnails/nothing"))[0] == 404


async def test_thumbnail_queue_rejects_overflow_and_frees_cancelled_slots(api: ApiDriver) -> None:
    await api("PUT", "files/p", two_colour_image("PNG"))
    tasks = [asyncio.create_task(get_thumbnail(api, "p")) for _ in range(THUMBNAILS_WAITING_MAX + 20)]
    found = [response.status for response in await asyncio.gather(*tasks)]
    assert (found.count(200), found.count(503)) == (THUMBNAILS_WAITING_MAX, 20)
    await api("PUT", "files/p", two_colour_image("PNG", "L"))
    cancelled = [asyncio.create_task(get_thumbnail(api, "p")) for _ in range(THUMBNAILS_WAITING_MAX)]
    await asyncio.sleep(0)
    for task in cancelled:
        task.cancel()
    await asyncio.gather(*cancelled, return_exceptions=True)
    assert (await get_thumbnail(api, "p")).status == 200


@pytest.mark.sample(2)
@pytest.mark.parametrize("kind", ["AVIF", "BMP", "GIF", "ICO", "JPEG", "PNG", "PPM", "TIFF", "WEBP"])
def test_every_documented_format_decodes_as_an_unprivileged_user(kind: str) -> None:
    """The limit on processes and threads does not apply to root."""
    if kind == "AVIF" and "avif" not in features.get_supported_modules():
        pytest.skip("this Pillow has no AVIF support")
    code = (
        f"import sys; sys.path.insert(0, {str(Path(thumbnail_worker.__file__).parent)!r})\n"
        "import os, thumbnail_worker\n"
        "if os.geteuid() == 0: os.setgid(65534); os.setuid(65534)\n"
        "thumbnail_worker.main(100, 10**8, 2**30, 20)\n"
    )
    encoded = two_colour_image(kind, **({"compression": "tiff_lzw"} if kind == "TIFF" else {}))
    done = subprocess.run([sys.executable, "-I", "-c", code], input=encoded, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr
    image = Image.open(io.BytesIO(done.stdout))
    assert pixel_is_near(image, (10, 20), RED)
    assert pixel_is_near(image, (90, 20), BLUE)


def test_thumbnail_worker_cannot_open_files_or_sockets_or_exceed_its_memory() -> None:
    """The sandbox must hold whatever an image makes the decoder do."""
    directory = str(Path(thumbnail_worker.__file__).parent)
    code = (
        f"import sys; sys.path.insert(0, {directory!r}); import socket, os, thumbnail_worker as program\n"
        "program.drop_privileges(2**30, 5)\n"
        "for action in (lambda: open('/etc/hostname'), lambda: open('x', 'w'), lambda: socket.socket()):\n"
        "    try: action()\n"
        "    except OSError as error: print(error.errno)\n"
        "try: bytearray(2**30)\n"
        "except MemoryError: print('memory')\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["24", "24", "24", "memory"]


async def test_failed_read_is_not_remembered_as_a_corrupt_image(api: ApiDriver, tmp_path: Path) -> None:
    image = two_colour_image("BMP")
    assert (await api("PUT", "files/p", image))[0] == 201
    chunk = chunk_path(tmp_path / "n1" / "chunks", hash_chunk(image))
    aside = chunk.rename(tmp_path / "aside")
    assert (await get_thumbnail(api, "p")).problem["code"] == "chunk_unavailable"
    aside.rename(chunk)
    assert (await get_thumbnail(api, "p")).status == 200
