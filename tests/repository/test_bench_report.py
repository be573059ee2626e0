"""The results and plots that ``python -m bench`` saves. No test asserts how fast raftfs is."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.support.repository import ROOT


@pytest.fixture
def bench(monkeypatch: pytest.MonkeyPatch) -> Any:
    """The benchmark modules, which are next to the tests and not installed."""
    monkeypatch.syspath_prepend(ROOT)
    from bench import bounds, figures, plots, report

    return SimpleNamespace(bounds=bounds, figures=figures, plots=plots, report=report)


def test_saving_a_benchmark_set_replaces_only_its_own_results(bench: Any, tmp_path: Path) -> None:
    def save(name: str, day: str, *found: object) -> None:
        machine = {"date": day, "cores": "2", "Python": "3.11", "Linux": "6.1"}
        result = bench.report.Result(name, f"About {name}.\n\nMore.", f"measure {name}", machine, 3.0, found)
        bench.report.save(result, tmp_path, ["one", "two"])

    figure = bench.figures.Figure("a write", "/s", [5.0, 7.0, 6.0], "another store", [3.0])
    plot = bench.plots.Plot("Rates", "/s", "files", {"put": [(1000.0, 9.0), (10_000.0, 8.0)]})
    save("two", "Monday", figure, plot)
    save("one", "Tuesday", figure)
    save("one", "Friday", figure)
    saved = bench.report.load(tmp_path / "figures.json")
    assert [(one.name, one.machine["date"]) for one in saved] == [("one", "Friday"), ("two", "Monday")]
    assert saved[1].figures == [figure]
    page = bench.report.page(tmp_path)
    assert page.index("### About one") < page.index("Command: `measure one`.") < page.index("### About two")
    assert page.endswith("Machine: cores 2, Python 3.11, Linux 6.1.\n")
    assert "| a write | 6 /s (5 to 7) | another store: 3 /s | 2.00 |\n" in page
    assert f"({tmp_path.name}/two.svg)" in page


@pytest.mark.parametrize(
    "line",
    [
        pytest.param([(1000.0, 0.0)], id="one point at zero"),
        pytest.param([(1000.0, 3.0), (1_000_000.0, 3.0)], id="level"),
        pytest.param([(1.0, 0.02), (10.0, 70_000.0)], id="far apart"),
    ],
)
def test_every_point_of_a_plot_lies_inside_the_image(bench: Any, line: list[tuple[float, float]]) -> None:
    image = ElementTree.fromstring(
        bench.plots.svg([bench.plots.Plot("<Rates>", "/s", "files", {"a & b": line})], "All")
    )
    _, _, width, height = (float(word) for word in image.attrib["viewBox"].split())
    dots = list(image.iter("{http://www.w3.org/2000/svg}circle"))
    assert len(dots) == len(line)
    assert all(0 < float(dot.attrib["cx"]) < width and 0 < float(dot.attrib["cy"]) < height for dot in dots)


def test_ratio_outside_its_bounds_is_reported(bench: Any) -> None:
    workloads = list(bench.bounds.ratios())
    low, _ = bench.bounds.ratios()[workloads[0]]
    output = bench.bounds.compare([bench.figures.Figure(workloads[0], "/s", [low / 2], "another", [1.0])])
    assert f"OUTSIDE {low:g}" in output
    assert f"not compared, as one of the two sides was not measured: {workloads[1]}" in output
