"""Checks alert rules with promtool."""

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from tests.support.host_resources import skip_unsupported
from tests.support.repository import ROOT

ALERTS_FILE = ROOT / "deploy" / "prometheus" / "alerts.yml"


def promtool(*words: object) -> subprocess.CompletedProcess[str]:
    program = shutil.which("promtool")
    if program is None:
        skip_unsupported("what Prometheus says of the rules; promtool (Debian's package prometheus) is not here")
    return subprocess.run([program, *map(str, words)], capture_output=True, text=True, timeout=300, check=False)


def check_outage_alert(folder: Path, rules: dict[str, Any], cluster: str, *, gone_minutes: int) -> None:
    """A node fails, disappears and returns, beside a healthy cluster. Assert that the alert fires without a gap."""
    (rule,) = (one for one in rules["groups"][0]["rules"] if one["alert"] == "RaftfsNoNodeAnswers")
    (folder / "rules.yml").write_text(
        json.dumps({"groups": [{"name": "outage", "rules": [rule | {"annotations": {}}]}]})
    )
    series = [
        {"series": f'up{{job="raftfs-nodes",cluster="{cluster}"}}', "values": f"1 1 0 0 stale _x{gone_minutes} 1 1"},
        {"series": 'up{job="raftfs-nodes",cluster="other"}', "values": f"1x{gone_minutes + 10}"},
    ]
    firing = [{"exp_labels": {"cluster": cluster, "severity": "critical"}}]
    by_minute = {1: [], 3: firing, 4: firing, 5: firing, gone_minutes: firing, gone_minutes + 6: []}
    expected = [
        {"eval_time": f"{minute}m", "alertname": rule["alert"], "exp_alerts": alerts}
        for minute, alerts in by_minute.items()
    ]
    test = {"interval": "1m", "input_series": series, "alert_rule_test": expected}
    (folder / "test.yml").write_text(json.dumps({"rule_files": ["rules.yml"], "tests": [test]}))
    done = promtool("test", "rules", folder / "test.yml")
    assert done.returncode == 0, done.stdout + done.stderr
