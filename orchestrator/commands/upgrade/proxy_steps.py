"""The step with which 0.3.0 and earlier restored kube-proxy's API server URL, for their journals.

New plans keep that URL like any other edit of an object: see `edits.put_back_steps`.
"""

from __future__ import annotations

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.maintenance.kubeadm.edits.put_back_steps import ProxyRestart
from orchestrator.shell import invocation, script

READ_PROXY_SERVER = define("proxy-server", script(__file__, "read_proxy_server.sh"), 30.0)
SET_PROXY_SERVER = script(__file__, "set_proxy_server.sh")

_RESTART_NOTE = "kube-proxy-restart"


class KeepProxyServer(Converge):
    """Restore the URL if kubeadm has replaced it."""

    name = "kubeadm.proxy_server"
    label = "restore kube-proxy's API address"

    class Params(StepParams, frozen=True):
        """The URL that kube-proxy had before the upgrade."""

        server: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        server: str  # the URL in kube-proxy's kubeconfig

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the URL; "" if the API server does not respond."""
        return self.Facts(server=sections(reader.ask(step.node, READ_PROXY_SERVER)).text("server"))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when the ConfigMap has the URL, and kube-proxy was restarted after the change."""
        restart = recorded(history, _RESTART_NOTE, ProxyRestart)
        if restart and restart.is_pending:
            return Needed(f"restart kube-proxy with {step.params.server}")
        if facts.server == step.params.server:
            return Done(f"kube-proxy uses {step.params.server}")
        return Needed(f"{facts.server or 'unknown'} to {step.params.server}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Change the ConfigMap, and restart kube-proxy."""
        run.guard()
        argv = invocation(SET_PROXY_SERVER, server=step.params.server)
        run.note(_RESTART_NOTE, ProxyRestart(is_pending=True))
        run_command(
            writer, step.node, argv, timeout_s=90.0, remedy=f"make sure that kubectl works on {step.node}, then resume"
        )
        run.note(_RESTART_NOTE, ProxyRestart(is_pending=False))
