"""Diagnoses a cluster and suggests fixes, by querying every member at its own URL. ``raftfs doctor`` runs these checks
in the client, and ``GET /v1/cluster/doctor`` in a node.

Start reading at ``procedure``. The checks are grouped by subject, each beside the advice that it gives.
``find_problems`` only evaluates the members' responses, so tests can pass it responses that no healthy cluster returns.
Each problem is a ``HealthProblem``; a healthy cluster has none.
"""

from raftfs.diagnosis.disks import explain_unknown_usage as explain_unknown_usage
from raftfs.diagnosis.procedure import diagnose_cluster as diagnose_cluster
from raftfs.diagnosis.procedure import find_problems as find_problems
from raftfs.diagnosis.queries import ClusterQueries as ClusterQueries
from raftfs.diagnosis.results import Diagnosis as Diagnosis
from raftfs.diagnosis.results import HealthProblem as HealthProblem
from raftfs.diagnosis.results import MemberProbe as MemberProbe
from raftfs.diagnosis.results import ProblemTemplate as ProblemTemplate
from raftfs.diagnosis.results import Severity as Severity
