"""Check `etcd.local.imageTag`, with which kubeadm keeps etcd's version but still rewrites its flags. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.removal_findings import FLAGS_NOT_CHECKED
from orchestrator.commands.upgrade.preflight.settings import EDIT_KUBEADM_CONFIG
from orchestrator.commands.upgrade.setting_parsers import yaml_section
from orchestrator.kube.versions import Version, minor, parse
from orchestrator.maintenance.kubeadm.removed_apis import ETCD_INSTALLED_SINCE
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

ETCD_PINNED = Check(
    "EtcdPinned",
    Severity.ERROR,
    "`etcd.local.imageTag` is too old for the new kubeadm (forbidden), its etcd rejects kubeadm's flags (error), or "
    "it is older than kubeadm's etcd",
    also=(Severity.FORBIDDEN, Severity.WARNING),
)

#: From this version on, kubeadm writes `--feature-gates` whatever the tag is, and etcd before 3.6 exits with it.
#: Source: kubeadm, `getEtcdCommand`; changelog of 1.36.
_NEEDS_ETCD_36_SINCE = (1, 36)


def pinned_tag(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find a pinned etcd that would not start with the new kubeadm's flags, or that is older than kubeadm's own."""
    tag = str(yaml_section(facts.configuration, "etcd", "local").get("imageTag") or "")
    target = facts.target
    if not tag or target is None or not any("etcd" in host.manifests for host in facts.hosts_to_upgrade):
        return
    pinned = parse(tag)
    pin = f"etcd.local.imageTag pins etcd to {tag}"
    remedy = _remedy(pinned, facts.hops[0].to)
    if pinned and pinned.major_minor < (3, 6) and target.major_minor >= _NEEDS_ETCD_36_SINCE:
        text = f"{pin}, which does not start with the flags that kubeadm 1.36 and later write"
        yield ETCD_PINNED.finding(CLUSTER, text, remedy, severity=Severity.FORBIDDEN)
        return

    answers = facts.pinned_etcd.values()
    default = max([_oldest_default(target), *filter(None, (answer.default_version for answer in answers))])
    if unknown := sorted({flag for answer in answers for flag in answer.unknown_flags}):
        text = f"{pin}, which does not know what kubeadm {facts.hops[0].to} would give it: {', '.join(unknown)}"
        yield ETCD_PINNED.finding(CLUSTER, text, remedy)
    elif pinned and pinned < default:
        shown = f"{minor(default)}.{default.patch}" if default.patch else minor(default)
        text = f"{pin}, so it will not be upgraded to kubeadm's etcd {shown}"
        yield ETCD_PINNED.finding(CLUSTER, text, remedy, severity=Severity.WARNING)
    if why := _why_unchecked(facts):
        text = f"not checked: whether the pinned etcd {tag} knows the flags of kubeadm {target}, because {why}"
        yield FLAGS_NOT_CHECKED.finding(CLUSTER, text, remedy)


def _why_unchecked(facts: UpgradeFacts) -> str:
    if len(facts.hops) > 1:
        return "only the first version's kubeadm is asked"
    reasons = [answer.why_unchecked for answer in facts.pinned_etcd.values()]
    if not reasons:
        return "kubeadm did not report them"
    return reasons[0] if all(reasons) else ""  # all nodes have the same image


def _oldest_default(kubernetes: Version) -> Version:
    """Return the first release of the minor version of etcd that kubeadm installs."""
    installed = (etcd for etcd, since in ETCD_INSTALLED_SINCE.items() if since <= kubernetes.major_minor)
    return max(installed, default=Version(3, 4, 0))


def _remedy(pinned: Version | None, first_hop: Version) -> str:
    # Source: etcd, "Upgrading etcd clusters and applications": one minor version at a time.
    if pinned and _oldest_default(first_hop).minor > pinned.minor + 1:
        next_minor = f"{pinned.major}.{pinned.minor + 1}"
        return f"set imageTag to a release of {next_minor}, because etcd cannot skip it: {EDIT_KUBEADM_CONFIG}"
    return f"remove imageTag, so that kubeadm upgrades etcd: {EDIT_KUBEADM_CONFIG}"
