"""Pre-reboot checks: will everything that runs now come back, and is anything else changing the host? Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from orchestrator.cluster.facts.manifest import load_document
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.kube.model import KURED_LOCK, Node, Workload
from orchestrator.maintenance.kubeadm.shared_checks import UNFINISHED_PACKAGES
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names
from orchestrator.shell import script

#: What a reboot would change on a host, and what else is active there. The script starts many processes, so it takes
#: minutes on a slow or overloaded host.
READINESS = define("readiness", script(__file__, "readiness.sh"), 300.0)
#: Only the second part: package managers and shutdown inhibitors.
ACTIVITY = define("others", script(__file__, "other_activity.sh"), 30.0)


def _boot_check(name: str, meaning: str) -> Check:
    return Check(name, Severity.ERROR, f"{meaning}; a warning if the host is not rebooted", also=(Severity.WARNING,))


NOT_ENABLED = _boot_check("NotEnabled", "a running service that the node needs would not start at boot")
SWAP_RETURNS = _boot_check("SwapReturns", "a reboot turns swap back on, and the kubelet does not start with swap")
HOSTNAME = _boot_check("Hostname", "a reboot changes the hostname, and with it the node's name")
MOUNTED_BY_HAND = _boot_check("MountedByHand", "a file system would not be mounted after a reboot")
FSTAB_DEVICE = _boot_check("FstabDevice", "`/etc/fstab` lists a missing device, so the host would not boot")
WOULD_NOT_START = _boot_check("WouldNotStart", "a service would not start with its current configuration")
UNTIL_BOOT = Check("UntilBoot", Severity.WARNING, "a [host](../how-to/os-upgrade.md) loses a setting when it reboots")
NO_SYSTEMD = Check("NoSystemd", Severity.FORBIDDEN, "a host uses OpenRC, but reboots require systemd")
PACKAGE_LOCK = Check("PackageLock", Severity.ERROR, "another process holds the package manager's lock")
SHUTDOWN_BLOCKED = Check("ShutdownBlocked", Severity.ERROR, "a process inhibits the host's shutdown")
SHUTDOWN_PLANNED = Check(
    "ShutdownPlanned", Severity.ERROR, "a host has a scheduled poweroff (error) or reboot", also=(Severity.WARNING,)
)
REBOOT_DAEMON = Check(
    "RebootDaemon", Severity.WARNING, "something else, such as kured, may reboot nodes during the run"
)
REBOOT_DAEMON_AT_WORK = Check("RebootDaemonAtWork", Severity.ERROR, "kured is draining or rebooting a node")
JUST_CORDONED = Check("JustCordoned", Severity.WARNING, "someone else has cordoned a node in the last 10 minutes")
AUTOMATIC_UPDATES = Check(
    "AutomaticUpdates", Severity.WARNING, "hosts install updates on their own timer, without a drain or a health check"
)

#: How long a run waits for other activity on a host to finish.
BUSY_WAIT_S = 300.0
#: Findings about activity that finishes by itself.
TRANSIENT = frozenset({PACKAGE_LOCK.name, SHUTDOWN_BLOCKED.name, REBOOT_DAEMON_AT_WORK.name})

#: Name of a runtime in a Node object -> its services.
_RUNTIMES: Mapping[str, frozenset[str]] = {
    "containerd": frozenset({"containerd"}),
    "cri-o": frozenset({"crio"}),
    "docker": frozenset({"containerd", "docker", "cri-docker"}),
}
#: State of a unit that does not start at boot -> the systemctl verb that fixes it.
#: Not listed: `static` units, which others start, and units that a generator enables on each boot.
#: Source: systemctl(1), `is-enabled`.
_ENABLE_VERBS = {"disabled": "enable", "masked": "unmask"}
#: Unit properties that show that something starts a service. With a `BusName`, D-Bus does so on demand.
_STARTED_BY = ("WantedBy", "RequiredBy", "TriggeredBy", "BusName")
#: How many packages a finding lists.
_MAX_NAMES = 5
#: Workloads that drain and reboot nodes by themselves. Flatcar's agents wait for their operator.
_REBOOT_DAEMONS = re.compile("kured|system-upgrade-controller|flatcar-linux-update-operator")
#: org.freedesktop.login1(5), `ListInhibitors`, as busctl prints it. Since systemd 257, root waits for `block`, too.
_INHIBITOR = re.compile(r'"([^"]*)" "([^"]*)" "([^"]*)" "block" \d+ (\d+)')
#: A more recent cordon suggests that someone is working on the node.
_RECENT_S = 600.0


def host_findings(node: Node, output: str, *, reboots: bool) -> Iterator[Finding]:
    """Parse the output of `READINESS`. Boot problems are only warnings if the run does not reboot the host."""
    parts = sections(output)
    for finding in _boot_problems(node, parts):
        is_downgraded = finding.severity is Severity.ERROR and not reboots
        yield replace(finding, severity=Severity.WARNING) if is_downgraded else finding
    if reboots and "openrc" in parts:
        drain = suggest.orchestrator("drain", node.name)
        uncordon = suggest.orchestrator("uncordon", node.name)
        remedy = f"run `{drain}`, reboot the host manually, then run `{uncordon}`"
        text = "the host uses OpenRC, but reboots require systemd"
        yield NO_SYSTEMD.finding(node.name, text, remedy)
    for finding in other_activity(node.name, parts):
        if reboots or finding.check != SHUTDOWN_BLOCKED.name:
            yield finding


# ---- the next boot --------------------------------------------------------------------------------------------------


def _boot_problems(node: Node, parts: Sections) -> Iterator[Finding]:
    """Find what runs now but would not run after a reboot."""
    yield from _not_enabled(node, parts)
    yield from _returning_swap(node, parts)
    yield from _changing_hostname(node, parts)
    yield from _mount_problems(node, parts)
    yield from _configuration_problems(node, parts)
    yield from _unfinished_packages(node, parts)


def _returning_swap(node: Node, parts: Sections) -> Iterator[Finding]:
    kubelet_args = parts.text("kubelet").splitlines()
    settings = load_document(parts["settings"][0].text if "settings" in parts else "")
    accepts_swap = settings.get("failSwapOn") is False or "--fail-swap-on=false" in kubelet_args
    swap = parts.text("swap").splitlines()
    kubelet_runs = bool(kubelet_args)
    if swap and kubelet_runs and not accepts_swap:
        text = f"a reboot turns swap back on, and this kubelet does not start with swap: {', '.join(swap)}"
        yield SWAP_RETURNS.finding(node.name, text, "systemctl mask swap.target")


def _changing_hostname(node: Node, parts: Sections) -> Iterator[Finding]:
    kubelet_args = parts.text("kubelet").splitlines()
    next_hostname = parts.text("hostname").lower()
    overridden = any(argument.startswith("--hostname-override") for argument in kubelet_args)
    kubelet_runs = bool(kubelet_args)
    kubelet_uses_hostname = kubelet_runs and not overridden
    # The section `named` has the current hostname if k3s or RKE2 has no configured node name.
    rancher_uses_hostname = parts.text("named").lower() == node.name
    is_named_after_host = kubelet_uses_hostname or rancher_uses_hostname
    # A host without a static hostname gets one from the network.
    is_static = bool(next_hostname) and not next_hostname.startswith("localhost")
    if is_static and is_named_after_host and next_hostname != node.name:
        text = f"a reboot changes the hostname to {next_hostname}, so the kubelet would register as a different node"
        yield HOSTNAME.finding(node.name, text, f"hostnamectl set-hostname {node.name}")


def _mount_problems(node: Node, parts: Sections) -> Iterator[Finding]:
    for mount in parts.text("mounts").splitlines():
        text = f"{mount} was mounted manually, so its data would be missing after a reboot"
        print_entry = f"findmnt -n -o UUID,TARGET,FSTYPE {mount} | sed 's/^/UUID=/; s/$/ defaults 0 2/'"
        yield MOUNTED_BY_HAND.finding(node.name, text, remedy=f"{print_entry} >> /etc/fstab")
    entries_without_device = parts.text("absent").splitlines()
    for line in entries_without_device:
        device, _, mount = line.partition(" ")
        text = f"/etc/fstab mounts {device} at {mount}, but that device does not exist, so the host would not boot"
        comment_out_entry = f"sed -i '\\|^{device}[[:space:]]|s/^/#/' /etc/fstab"
        yield FSTAB_DEVICE.finding(node.name, text, remedy=comment_out_entry)


def _configuration_problems(node: Node, parts: Sections) -> Iterator[Finding]:
    invalid_configurations = parts.text("broken")
    for text, remedy in _problems_with_remedies(invalid_configurations):
        yield WOULD_NOT_START.finding(node.name, text, remedy)
    settings_lost_on_reboot = parts.text("temporary")
    for text, remedy in _problems_with_remedies(settings_lost_on_reboot):
        yield UNTIL_BOOT.finding(node.name, f"{text} after a reboot", remedy)


def _problems_with_remedies(section: str) -> Iterator[tuple[str, str]]:
    """Split lines such as `firewalld is stopped, but would start<TAB>systemctl disable firewalld`."""
    for line in section.splitlines():
        text, _, remedy = line.partition("\t")
        yield text, remedy


def _unfinished_packages(node: Node, parts: Sections) -> Iterator[Finding]:
    # Source: dpkg, `audit`: each package is on an indented line, followed by its description.
    unfinished = re.findall(r"^ (\S+)", parts["unfinished"][0].text, re.MULTILINE) if "unfinished" in parts else []
    repair = "dpkg --configure -a && apt-get --fix-broken install"
    if not unfinished:  # an interrupted dnf leaves two versions of a package installed
        unfinished = parts.text("doubled").split()
        repair = "dnf remove --duplicates"
    if unfinished:
        text = f"the installation of {names(unfinished, _MAX_NAMES)} was interrupted or failed"
        yield UNFINISHED_PACKAGES.finding(node.name, text, repair)


def _not_enabled(node: Node, parts: Sections) -> Iterator[Finding]:
    """Find running services that do not start at boot. This is an error if the node needs the service."""
    needed = {"kubelet", *parts.text("needed").split()}
    if "-k3s" not in node.container_runtime:  # k3s and RKE2 start their own build of containerd
        needed |= _RUNTIMES.get(node.container_runtime.partition("://")[0], frozenset())
    for name, state in _not_started_at_boot(parts.text("services")):
        # Other services are only reported if someone has disabled or masked them.
        if name in needed or state in _ENABLE_VERBS:
            text = f"{name} is running, but would not start after a reboot: its unit is {state}"
            severity = Severity.ERROR if name in needed else Severity.WARNING
            remedy = f"systemctl {_ENABLE_VERBS.get(state, 'add-wants multi-user.target')} {name}"
            yield NOT_ENABLED.finding(node.name, text, remedy, severity=severity)


def _not_started_at_boot(text: str) -> Iterator[tuple[str, str]]:
    """Return the running services that nothing starts at boot, and the states of their units."""
    for unit in re.split(r"\n\s*\n", text):
        values = dict(line.split("=", 1) for line in unit.splitlines() if "=" in line)
        name = values.get("Id", "").removesuffix(".service")
        state = values.get("UnitFileState", "")
        has_starter = any(values.get(key) for key in _STARTED_BY)
        if name and (not has_starter or state == "masked"):
            yield name, state or "unknown"


# ---- other activity -------------------------------------------------------------------------------------------------


def other_activity(node: str, parts: Sections) -> Iterator[Finding]:
    """Find whatever else may change packages, restart the host, or block its shutdown."""
    locks_by_pid = _package_locks(node, parts)
    if locks_by_pid:
        yield from locks_by_pid.values()
    else:
        yield from _running_package_job(node, parts)
    yield from _automatic_reboots(node, parts)
    yield from _scheduled_shutdown(node, parts)
    yield from _shutdown_inhibitors(node, parts, reported_pids=locks_by_pid.keys())


def _package_locks(node: str, parts: Sections) -> dict[str, Finding]:
    """Return one finding for each process that holds a package manager's lock, by its PID."""
    findings: dict[str, Finding] = {}
    for section in parts.get("lock", ()):
        file, pid = section.fields
        if pid not in findings:
            text = f"process {pid} ({section.text.strip()}) holds the lock on {file}"
            findings[pid] = PACKAGE_LOCK.finding(node, text, _package_job_hint(file))
    return findings


def _running_package_job(node: str, parts: Sections) -> Iterator[Finding]:
    if jobs := parts.text("jobs"):
        yield PACKAGE_LOCK.finding(node, f"{jobs.split()[0]} is running", _package_job_hint(jobs))


def _automatic_reboots(node: str, parts: Sections) -> Iterator[Finding]:
    for text, remedy in _problems_with_remedies(parts.text("reboots")):
        yield REBOOT_DAEMON.finding(node, f"{text} by itself, without a drain", remedy)


def _scheduled_shutdown(node: str, parts: Sections) -> Iterator[Finding]:
    if planned := parts.text("planned"):
        # A host comes back after a reboot, but not after a poweroff or halt.
        severity = Severity.WARNING if planned.startswith("reboot") else Severity.ERROR
        yield SHUTDOWN_PLANNED.finding(node, f"the host has a scheduled {planned}", "shutdown -c", severity=severity)


def _shutdown_inhibitors(node: str, parts: Sections, reported_pids: Collection[str]) -> Iterator[Finding]:
    for what, who, why, pid in _INHIBITOR.findall(parts.text("inhibitors")):
        if "shutdown" in what.split(":") and pid not in reported_pids:
            text = f"{who} (process {pid}) is blocking shutdown: {why}"
            yield SHUTDOWN_BLOCKED.finding(node, text, f"wait for it to finish, or run: kill {pid}")


def _package_job_hint(what: str) -> str:
    """Return the hint for an apt or dnf job, given its lock file or its unit."""
    timer = "'dnf-automatic*.timer'" if "rpm" in what or "dnf" in what else "apt-daily-upgrade.timer"
    return f"wait for it to finish. To keep it from starting again: systemctl stop {timer}"


def automatic_updates(outputs: Mapping[str, str]) -> Iterator[Finding]:
    """Warn once about all hosts that install updates on their own. `outputs` has each host's output of `READINESS`."""
    timers = {node: sections(output).text("update-timers").split() for node, output in outputs.items()}
    if hosts := [node for node in timers if timers[node]]:
        units = " ".join(sorted({unit for node in hosts for unit in timers[node]}))
        text = f"a timer installs updates on {names(hosts, 3)}, so a bad one can reach them all without a health check"
        remedy = f"schedule updates instead: {suggest.orchestrator('schedule install --help')}"
        remedy += f"\nthen, on those hosts: systemctl disable --now {units}"
        yield AUTOMATIC_UPDATES.finding(CLUSTER, text, remedy)


def cluster_findings(nodes: Collection[Node], workloads: Iterable[Workload], now: float) -> Iterator[Finding]:
    """Find reboot daemons and people that may also take nodes out of service."""
    node_names = {node.name for node in nodes}
    for daemon in workloads:
        is_top_level = not daemon.controller
        if is_top_level and _REBOOT_DAEMONS.search(daemon.name):
            yield from _reboot_daemon(daemon, node_names)
    for node in nodes:
        is_foreign_cordon = node.unschedulable and node.cordon is None  # orchestrator records its own in `cordon`
        cordoned_by = node.cordoned_by
        if is_foreign_cordon and cordoned_by and cordoned_by.at and now - cordoned_by.at < _RECENT_S:
            age = elapsed(now - cordoned_by.at)
            text = f"{cordoned_by.name} cordoned the node {age} ago; someone may be working on it"
            yield JUST_CORDONED.finding(node.name, text, "ask them, or wait until they are done")


def _reboot_daemon(daemon: Workload, nodes: Collection[str]) -> Iterator[Finding]:
    """Report a reboot daemon, unless it has been paused or scaled down."""
    target = (daemon.kind.lower(), daemon.name, "-n", daemon.namespace)
    # Source: kured, `pkg/daemonsetlock`: who holds the lock; its documentation, "Disabling Reboots", for the remedy.
    holders = re.findall(r'"nodeID": *"([^"]+)"', daemon.kured_lock)
    is_paused = any(holder not in nodes for holder in holders)  # such as "manual"
    is_scaled_down = daemon.wanted == 0
    if busy := [holder for holder in holders if holder in nodes]:
        text = f"{daemon.name} is draining or rebooting {', '.join(busy)}"
        show_lock = suggest.kubectl("get", *target, "-o", "jsonpath={.metadata.annotations}")
        remedy = f"wait until it releases its lock. To check: {show_lock}"
        yield REBOOT_DAEMON_AT_WORK.finding(CLUSTER, text, remedy)
    elif not is_paused and not is_scaled_down:
        text = f"{daemon.name} may drain and reboot other nodes during the run"
        remedy = f"remove it during the run, or scale it down: {suggest.kubectl('scale', *target, '--replicas=0')}"
        if "kured" in daemon.name:
            pause = suggest.kubectl("annotate", *target, f'{KURED_LOCK}={{"nodeID":"manual"}}')
            unpause = suggest.kubectl("annotate", *target, f"{KURED_LOCK}-")
            remedy = f"to pause it: {pause}\nafterwards: {unpause}"
        yield REBOOT_DAEMON.finding(CLUSTER, text, remedy)
