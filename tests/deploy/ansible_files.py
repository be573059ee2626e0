"""The YAML files of the playbooks and roles."""

from tests.support.repository import ROOT

DEPLOY = ROOT / "deploy"
PLAYBOOKS = [*DEPLOY.glob("*.yml"), *DEPLOY.glob("plays/*.yml"), *DEPLOY.glob("roles/*/tasks/*.yml")]
