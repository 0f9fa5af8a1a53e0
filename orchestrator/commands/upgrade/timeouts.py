"""How long the steps of upgrades and rollbacks may take, in seconds."""

from __future__ import annotations

FETCH_S = 900.0
SNAPSHOT_S = 1800.0
FILE_S = 120.0
PACKAGE_S = 900.0
#: kubeadm waits up to five minutes for each of four static pods.
KUBEADM_S = 1800.0
#: For the checks before and after kubeadm's own time limit.
KUBEADM_EXTRA_S = 300.0
