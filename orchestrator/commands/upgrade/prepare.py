"""From the options of an upgrade to its plan and findings. Start reading here; `plan.py` has the order of the steps.

The control plane runs either as kubeadm's static pods or as systemd services. With kubeadm, an external etcd can still
be a service. In a trial, the control plane runs the new version but emulates the old one.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from orchestrator.cluster.connection import Connection
from orchestrator.commands.upgrade import kubeadm_survey, kubeadm_versions, survey
from orchestrator.commands.upgrade.changes import version_note
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import KubeadmMethod
from orchestrator.commands.upgrade.legacy_repository import add_move_steps
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.plan import upgrade
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.services import versions as service_versions
from orchestrator.commands.upgrade.services.plan import ServicesMethod
from orchestrator.commands.upgrade.services.survey import binary_files
from orchestrator.commands.upgrade.signing_key.command import ConfirmKey, add_renewal_steps
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.commands.upgrade.trial.plan import FinishTrialMethod, TrialMethod
from orchestrator.commands.upgrade.trial.record import reuse_trial_options
from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.maintenance.preflight import Finding, worst_first

_METHODS = {TrialPhase.NONE: KubeadmMethod, TrialPhase.BEGIN: TrialMethod, TrialPhase.FINISH: FinishTrialMethod}


def prepare(
    app: Connection, options: UpgradeOptions, say: Callable[[str], None], confirm_key: ConfirmKey | None = None
) -> PreparedUpgrade:
    """Read the facts, build the plan, and run the preflight checks, without changing anything.

    `confirm_key` asks the user about a new signing key; it is None without a terminal.

    An unreachable host is a finding. It is an error if the API, all control plane nodes or all selected nodes are
    unreachable.
    """
    facts = survey.read_cluster(app, options, say)
    if facts.uses_kubeadm:
        facts = kubeadm_survey.read_control_plane(app.reader, facts)
    if facts.trial and options.trial_phase is TrialPhase.NONE:  # nothing else matters until the trial has ended
        return PreparedUpgrade(options, facts, Plan("upgrade", "upgrade", ()), (trials.in_progress(facts.trial),))
    options = reuse_trial_options(app.reader, options, facts, say)

    facts = survey.choose_strategy(app, options, facts)
    if facts.uses_kubeadm:
        facts = kubeadm_versions.choose_versions(app, options, facts, say, confirm_key)
        facts = kubeadm_survey.read_node_work(app, options, facts, say)
    else:
        facts = service_versions.choose_versions(app.reader, options, facts, say)

    plan = _build_plan(options, facts)

    facts = survey.read_api_and_workloads(app, facts, plan)
    if facts.uses_kubeadm:
        facts = kubeadm_survey.ask_new_kubeadm(app, options, facts, plan)
    if facts.checks_services:
        facts = survey.ask_new_binaries(app, facts, plan, say)
    return PreparedUpgrade(options, facts, plan, _run_checks(options, facts, plan))


def _build_plan(options: UpgradeOptions, facts: UpgradeFacts) -> Plan:
    build = PlanBuilder(plan=options.name)
    services = ServicesMethod(build, options, facts, partial(binary_files, facts))
    if not facts.uses_kubeadm:
        return upgrade(services, facts.hops)
    nodes = kubeadm_survey.nodes_for_plan(options, facts)
    add_move_steps(build, facts.available_packages)
    add_renewal_steps(build, facts.key_renewals)
    services.prepare_external_etcd(facts.hops)
    return upgrade(_METHODS[options.trial_phase](build, options, facts, nodes), facts.hops)


def _run_checks(options: UpgradeOptions, facts: UpgradeFacts, plan: Plan) -> tuple[Finding, ...]:
    findings = trials.findings(options.trial_phase, facts, all_checks.findings(facts))
    return worst_first([*findings, *version_note(facts), *facts.safeguards.findings_for(plan)])
