"""Values that add workloads to the chart, and the pod templates of the rendered ones."""

from collections.abc import Iterator
from typing import Any

from tests.support.helm import Objects

BACKUP_CONFIG = {"backup_recipients": ["age1example"]}


def pod_templates(objects: Objects) -> Iterator[tuple[str, Any]]:
    for (_, name), one in objects.items():
        spec = one.get("spec", {})
        if "jobTemplate" in spec:
            spec = spec["jobTemplate"]["spec"]
        if "template" in spec:
            yield name, spec["template"]
