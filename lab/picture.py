"""`make picture`: upgrade real nodes, for the README. It prints their plan, and saves a screenshot of the report."""

from __future__ import annotations

import os
import shutil
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, host, ssh, terminal
from lab.errors import LabError
from lab.processes import run
from lab.request import Request
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.access import Access

if TYPE_CHECKING:
    from lab.state import Cluster

PICTURE = Path(__file__).parents[1] / "docs" / "report.png"
_CLUSTER, _OLD, _NEW = "prod", "1.33.4", "1.34.3"
_SIZE = "1000,480"
_REFUSED = 20
#: The edit that most clusters have in some form. kubeadm would silently drop it.
_EDIT = (
    "sed -i '/- kube-apiserver$/a\\    - --service-node-port-range=20000-32767' "
    "/etc/kubernetes/manifests/kube-apiserver.yaml"
)


def upgrade(nodes: Cluster, home: Path) -> Path:
    """Print the plan of a cluster with a manual edit, upgrade the cluster, and return the file of the report."""
    (home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(nodes), home / ".ssh" / "config")
    path = f"{Path(sys.executable).parent}:{os.defpath}"
    environ = {"PATH": path, "HOME": str(home), "KUBECONFIG": str(nodes.kubeconfig), "ORCHESTRATOR_SSH": "1"}

    def show(arguments: str, *, code: int = 0) -> None:
        exit_code, lines = terminal.record(["sh", "-c", f"orchestrator {arguments}"], environ)
        print("\n".join([f"$ orchestrator {arguments}", *lines]))
        if exit_code != code:
            raise LabError(f"the command exited with code {exit_code}", remedy="see its output above")

    access = Access(nodes)
    application.deploy(access)
    access.ssh(access.control_planes()[0].name, _EDIT)
    access.ssh(access.control_planes()[0].name, "until pgrep -f 'node-port-rang[e]'; do sleep 1; done")
    show("status --wait 5m")
    show("upgrade plan", code=_REFUSED)
    show("upgrade apply --keep-edits --yes")
    show(f"runs show last -o html > {home}/report.html")
    return home / "report.html"


def main() -> None:
    """Start a cluster, write the picture, and remove the cluster."""
    host.ensure_tools({"chromium": "chromium"})
    with tempfile.TemporaryDirectory() as home:
        try:
            report = upgrade(cluster.up(Request(_CLUSTER, Shape(1, 2), _OLD, (_OLD, _NEW))), Path(home))
        finally:
            cluster.down(_CLUSTER)
        flags = ["--headless", "--no-sandbox", "--hide-scrollbars", f"--user-data-dir={home}", f"--window-size={_SIZE}"]
        run(["unshare", "--net", "chromium", *flags, f"--screenshot={PICTURE}", report.as_uri()])


if __name__ == "__main__":
    main()
