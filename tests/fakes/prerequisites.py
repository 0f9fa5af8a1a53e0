"""What hosts answer to the preflight of a restore or a member replacement."""

from orchestrator.commands.etcd.preflight.facts import PREREQUISITES
from orchestrator.commands.etcd.restore.kubeadm_config import KUBEADM_CONFIG
from tests.fakes.services import section


def prerequisites(*more, kubelet="LoadState=loaded\nSubState=running", runtimes="containerd", missing=()):
    """The answer of a host that meets all prerequisites, unless overridden. `more` adds sections."""
    lacking = "".join(section("missing", name) for name in missing)
    return lacking + section("kubelet", text=kubelet) + section("runtimes", text=runtimes) + "".join(more)


PREREQUISITE_ANSWERS = {PREREQUISITES: prerequisites, KUBEADM_CONFIG: lambda: ""}
