"""Every dashboard test relies on ``console_errors`` to notice a failed script, so each browser must report them."""

import pytest

from raftfs.testing import LocalCluster
from tests.server.dashboard.browser import Browser
from tests.server.dashboard.helpers import log_in

# The scripts call the page's own code, because browsers do not log every error in the code of their driver.
FAULTS = {
    "exception": "import('./ui/common/dom.js').then(dom => setTimeout(dom.make, 0, 'no such tag'))",
    "rejection": "import('./ui/common/dom.js').then(dom => Promise.resolve('no such tag').then(dom.make))",
    "policy": "document.body.append(Object.assign(document.createElement('style'), {textContent: 'p {color: red}'}))",
}


@pytest.mark.deep
def test_console_reports_failed_scripts_and_policy_violations(browser: Browser, cluster: LocalCluster) -> None:
    log_in(browser, cluster)
    for name, script in FAULTS.items():
        assert browser.console_errors() == []
        browser.run(script)
        browser.wait(f"the report of the {name}", browser.console_errors)
