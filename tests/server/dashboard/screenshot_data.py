"""Sample files and traffic for the screenshots in the documentation."""

import colorsys
import io
import math
import random
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from PIL import Image, ImageDraw

from raftfs.client import Client

FILES = {
    "/backups/2026-12-16.tar.zst": 9_400_000,
    "/backups/notes.txt": 12_300,
    "/datasets/stations.parquet": 6_120_000,
    "/models/forecast-7.onnx": 8_700_000,
    "/reports/2026/q3.csv": 48_200,
    "/README.md": 2_310,
    "/contract draft.docx": 86_400,
    "/floor plan.pdf": 1_270_000,
    "/measurements.csv": 5_900_000,
    "/team.txt": 5_400,
    "/team photo.jpg": 3_450_000,
}
WORKLOAD_S = 130


@contextmanager
def sample_workload(client: Client) -> Iterator[None]:
    """Replace all files with sample files, run simulated users for a while, and keep them running during the block."""
    for entry in list(client.list("/")):
        client.remove(entry.path, recursive=True)
    for path, size in FILES.items():
        client.write(path, random.randbytes(size), parents=True)
    stop = Event()
    with ThreadPoolExecutor(3) as pool:
        users = [pool.submit(_simulate_user, client, number, stop) for number in range(3)]
        try:
            time.sleep(WORKLOAD_S)
            client.rename("/reports/2026/q3.csv", "/reports/2026/q3 final.csv")
            client.remove("/contract draft.docx")
            client.write("/meeting notes.md", b"What we decided\n" * 90)
            yield
        finally:
            stop.set()
    for each in users:
        each.result()


def _simulate_user(client: Client, number: int, stop: Event) -> None:
    """Read and write files at a varying rate."""
    choice = random.Random(number)
    while not stop.is_set():
        pause_s = choice.uniform(0.005, 0.08)
        for _ in range(choice.randrange(20, 80)):
            if choice.random() < 0.25:
                client.write(f"/datasets/day {number + 1}.csv", choice.randbytes(choice.randrange(500, 20_000)))
            else:
                client.read(choice.choice(("/README.md", "/team.txt", "/backups/notes.txt")))
            time.sleep(pause_s)


def landscape_jpeg(number: int, width: int = 960, height: int = 640) -> bytes:
    """Return a JPEG of hills under a sun. ``number`` seeds the shapes and colors."""
    choice = random.Random(number)
    hue = choice.random()

    def colour(shift: float, depth: float, light: float) -> tuple[int, ...]:
        return tuple(round(255 * part) for part in colorsys.hsv_to_rgb((hue + shift) % 1, depth, light))

    image = Image.new("RGB", (width, height), colour(0.08, 0.3, 0.95))
    draw = ImageDraw.Draw(image)
    x, y, size = (
        choice.randrange(width // 5, width * 4 // 5),
        choice.randrange(80, height // 2),
        choice.randrange(30, 70),
    )
    draw.ellipse((x - size, y - size, x + size, y + size), fill=colour(0.1, 0.1, 1))
    for row in range(5):
        waves = [(choice.uniform(0.5, 3), choice.uniform(0, 7), choice.uniform(8, 40)) for _ in range(3)]
        top = height * (0.42 + 0.12 * row)
        ridge = [
            (x, top + sum(high * math.sin(often * x / width * 6.3 + at) for often, at, high in waves))
            for x in range(0, width + 8, 8)
        ]
        draw.polygon([*ridge, (width, height), (0, height)], fill=colour(0.5, 0.35 + 0.09 * row, 0.68 - 0.12 * row))
    target = io.BytesIO()
    image.save(target, "JPEG", quality=88)
    return target.getvalue()
