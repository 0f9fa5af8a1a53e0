"""Preflight checks of hosts: packages, disks, kubeadm's own checks, certificates, clocks. Pure."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from statistics import median_low

from orchestrator.cluster.facts.emulation import running_trial
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import BACKUPS, SYSTEM_VERIFICATION, Certificate
from orchestrator.cluster.facts.packages import CHANGE_REPOSITORY, KUBERNETES, SWITCHED_OFF, TRUSTED, AvailablePackages
from orchestrator.kube.versions import minor
from orchestrator.text import names as named
from orchestrator.text import size
from orchestrator.upgrade.preflight.facts import CLUSTER, Finding, Severity, Situation

#: kubeadm's copies of manifests and of the kubelet's configuration, without the data of etcd.
COPIES_BYTES = 200_000_000
#: Packages, before and after they are unpacked.
PACKAGES_BYTES = 500_000_000
#: Images of a control plane, packed and unpacked, for each version.
IMAGES_BYTES = 1_000_000_000
CONTAINERD_DATA = "/var/lib/containerd"
REPOSITORY, KEYRING = "https://pkgs.k8s.io/core:/stable:/v", "/etc/apt/keyrings/kubernetes-apt-keyring.gpg"
#: A remedy names up to this number of nodes in a flag.
MOST_NODES = 20
#: Distance of a clock from the median of all clocks.
CLOCK_WARNING_S, CLOCK_ERROR_S = 3.0, 10.0
#: Time before the end of a certificate, and of a CA, which takes longer to replace.
CERTIFICATE_ENDS_S, AUTHORITY_ENDS_S = 30 * 86400.0, 365 * 86400.0

#: Source: Kubespray, `roles/kubernetes/node/templates/kubelet.env.v1beta1.j2`.
KUBESPRAY_KUBELET_CONFIG = "/etc/kubernetes/kubelet-config.yaml"

#: Where packages are downloaded to, and the command that deletes them.
_CACHES = {"apt": ("/var/cache/apt/archives", "apt-get clean; "), "dnf": ("/var/cache/dnf", "dnf clean packages; ")}
_FINISH = {"apt": "dpkg --configure -a && apt-get --fix-broken install", "dnf": "dnf remove --duplicates"}
_NO_REPOSITORY = AvailablePackages({}, "no repository of Kubernetes among its sources")


def known(situation: Situation) -> Iterator[Finding]:
    """Find hosts that did not answer."""
    planes = {node.name for node in situation.nodes if node.control_plane}
    answering = [name for name in situation.upgrading if name not in situation.unreachable]
    for name, (reason, way_out) in sorted(situation.unreachable.items()):
        upgraded, severity, remedy = name in situation.upgrading, Severity.FORBIDDEN, way_out
        text = f"the host cannot be checked: {reason}"
        if name in planes:
            text += "; every control plane has to be checked, since no kubelet may be newer than an API server"
        elif upgraded:
            remedy += _without_node(answering)
        else:
            severity = Severity.WARNING
            text += "; this upgrade does not touch it"
        yield Finding("HostUnknown", severity, name, text, remedy)


def _without_node(others: list[str]) -> str:
    return f"\nor upgrade the other nodes: --nodes {','.join(others)}" if 0 < len(others) <= MOST_NODES else ""


# ---- packages -------------------------------------------------------------------------------------------------------


def repositories(situation: Situation) -> Iterator[Finding]:
    """Check that each host's repository answers, is signed, and has the version of each hop."""
    for hop in situation.hops:
        lacking = []
        for host in situation.touched:
            if not hop.workers and not host.control_plane:
                continue  # the worker skips this hop
            available = situation.available.get(host.node, {}).get(minor(hop.to), _NO_REPOSITORY)
            if available.error and available is not _NO_REPOSITORY:
                yield unusable_repository(host, minor(hop.to), available, Severity.ERROR)
            if hop.to not in available.versions:
                lacking.append(f"{host.node} ({_offered(available)})")
        if lacking:
            text = f"Kubernetes {hop.to} is not offered to {len(lacking)} of the nodes that need it: {named(lacking)}"
            remedy = (
                f"make https://pkgs.k8s.io/core:/stable:/v{minor(hop.to)}/, or a mirror that has {hop.to}, "
                "reachable from each of them; /etc/apt/sources.list.d or /etc/yum.repos.d names the repository"
            )
            yield Finding("PackageVersion", Severity.FORBIDDEN, CLUSTER, text, remedy)
    # A repository that may have a newer minor version and does not answer: "nothing newer" would be a guess.
    for host in situation.touched if situation.missing_minor else ():
        available = situation.available.get(host.node, {}).get(situation.missing_minor, _NO_REPOSITORY)
        if available.error and not available.absent:
            severity = Severity.WARNING if situation.hops else Severity.ERROR
            yield unusable_repository(
                host, situation.missing_minor, available, severity, "; there may be a newer version"
            )


def _offered(available: AvailablePackages) -> str:
    if available is _NO_REPOSITORY:
        return available.error
    parts = [f"{version} without {' and '.join(names)}" for version, names in sorted(available.lacking.items())[-3:]]
    return f"offered: {', '.join([*(str(v) for v in sorted(available.versions)[-3:]), *parts]) or 'nothing'}"


def unusable_repository(
    host: HostFacts, minor_version: str, available: AvailablePackages, severity: Severity, effect: str = ""
) -> Finding:
    """Return the finding for a repository that the host cannot use."""
    text = f"the package repository of {minor_version} cannot be used: {available.error}{effect}"
    if available.absent:
        remedy = f"add {minor_version} to that repository or mirror, or name another one: {CHANGE_REPOSITORY}"
    elif SWITCHED_OFF in available.error:
        remedy = f"enable the repository in that file, or name another one: {CHANGE_REPOSITORY}"
    elif host.source == "dnf":
        remedy = f"see `dnf makecache` and /etc/yum.repos.d on {host.node}"
    else:
        remedy = (
            "see the network and the key; to replace an expired key:\n"
            f"{_renewal(host, minor_version, next(iter(available.keys), KEYRING))}"
        )
    return Finding("Repository", severity, host.node, text, remedy)


def _renewal(host: HostFacts, minor_version: str, path: str) -> str:
    """Return the command that fetches the repository's present key."""
    # A key's end is postponed, not its number changed, and only newer minors may have the new end. Source:
    # kubernetes/release#3818.
    entries = " ".join(entry for source in host.sources for entry in source.entries)
    mirror = re.search(r"(https?://[^\s…]+/v)\d+\.\d+(/deb)/?(?:\s|$)", entries)
    place = f"{mirror[1]}{minor_version}{mirror[2]}" if mirror else f"{REPOSITORY}{minor_version}/deb"
    if path.endswith(".sources") or path == TRUSTED:  # these have more than this key
        return f"replace the key in {path} by {place}/Release.key"
    fetched = f"curl -fsSL {place}/Release.key"
    # Source: apt-secure(8), sources.list(5): the name of a file with ASCII armor ends with `.asc`.
    return f"{fetched} -o {path}" if path.endswith(".asc") else f"{fetched} | gpg --dearmor --yes -o {path}"


def keys(situation: Situation) -> Iterator[Finding]:
    """Find keys of repositories that end soon: apt then installs nothing from there."""
    for host in situation.touched:
        ends = {
            path: at
            for available in situation.available.get(host.node, {}).values()
            for path, at in available.keys.items()
        }
        newest = max((hop.to for hop in situation.hops), default=host.server or host.kubelet)
        yield from ending_keys(host, ends, minor(newest) if newest else "", situation.now)


def ending_keys(host: HostFacts, ends: Mapping[str, float], minor_version: str, now: float) -> Iterator[Finding]:
    """Yield a finding for each key of a repository that ends soon. `ends` has when, by the path of its file."""
    for path, at in sorted(ends.items()):
        if 0 < at - now < CERTIFICATE_ENDS_S:
            text = f"the key of the package repository ends in {(at - now) / 86400:.0f} days: {path}"
            yield Finding("RepositoryKey", Severity.WARNING, host.node, text, _renewal(host, minor_version, path))


def installed(situation: Situation) -> Iterator[Finding]:
    """Find packages that are held, half installed or missing."""
    for host in situation.touched:
        if host.unfinished or not all(p.whole for p in host.packages.values()):
            broken = [p.name for p in host.packages.values() if not p.whole]
            what = host.unfinished.strip().partition("\n")[0] or named(broken)
            text = f"{'rpm' if host.source == 'dnf' else 'dpkg'} has unfinished work: {what}"
            yield Finding("UnfinishedPackages", Severity.ERROR, host.node, text, _FINISH[host.source], host.unfinished)
        missing = [name for name in KUBERNETES[:2] if name not in host.packages]
        if missing and host.source != "files":
            text = f"{' and '.join(missing)} did not come from a package"
            remedy = (
                f"{'dnf' if host.source == 'dnf' else 'apt-get'} install {' '.join(missing)} of the version that runs, "
                "and remove the other files; or disable the repository of Kubernetes, and use --files"
            )
            yield Finding("NotPackaged", Severity.ERROR, host.node, text, remedy)
        if host.read_only:
            text = f"{named(host.read_only)} cannot be replaced: the file system is read-only"
            remedy = "upgrade what provides it, such as Flatcar's system extension; or move the programs to /opt/bin"
            yield Finding("ProgramsReadOnly", Severity.FORBIDDEN, host.node, text, remedy)
        for program, path in sorted(host.other_programs.items()):
            text = f"{path} is used instead of the package's /usr/bin/{program}, and would keep its version"
            remedy = f"remove {path}, see `systemctl cat kubelet` for what starts it, then systemctl restart kubelet"
            yield Finding("NotPackaged", Severity.ERROR, host.node, text, remedy)
        if held := [p.name for p in host.packages.values() if p.held]:
            text = f"held packages: {', '.join(held)}; they are held again after the upgrade"
            yield Finding("HeldPackages", Severity.NOTE, host.node, text, "nothing to do")


def ready(situation: Situation) -> Iterator[Finding]:
    """Report what `system.readiness` found. `installed` tells of packages that are half installed."""
    yield from (finding for finding in situation.readiness if finding.check != "UnfinishedPackages")


def binaries(situation: Situation) -> Iterator[Finding]:
    """Find hosts that lack a binary that the upgrade will call there."""
    runtimes = {node.name: node.container_runtime for node in situation.nodes}
    for host in situation.hosts.values() if situation.hops else ():
        upgrades_static_pods = host.control_plane and host.node in situation.upgrading
        if upgrades_static_pods and "kubectl" in host.missing_binaries:
            text = "kubectl is not installed, and the upgrade needs it to read and change kubeadm's configuration"
            remedy = f"install kubectl {host.server} on {host.node}: https://kubernetes.io/docs/tasks/tools/"
            yield Finding("MissingBinary", Severity.FORBIDDEN, host.node, text, remedy)
        pulls = upgrades_static_pods and runtimes.get(host.node, "").startswith("containerd://")  # else: Runtime
        if "ctr" in host.missing_binaries and (pulls or host.node in situation.importing):
            text = "containerd's ctr is not installed, and the upgrade needs it to list and import images"
            remedy = f"install ctr on {host.node}, from the package or archive of its containerd"
            yield Finding("MissingBinary", Severity.FORBIDDEN, host.node, text, remedy)


def gates(situation: Situation) -> Iterator[Finding]:
    """Report the checks of later health gates that fail already."""
    for where, problems in situation.failing_gates.items():
        text = f"the upgrade would stop at a health check that fails already: {'; '.join(problems)}"
        remedy = "see: orchestrator status\nif the upgrade is meant to fix it: --accept HealthCheck"
        yield Finding("HealthCheck", Severity.ERROR, where, text, remedy)


def kubespray(situation: Situation) -> Iterator[Finding]:
    """Warn that Kubespray's inventory does not learn of the upgrade."""
    if situation.target and any(host.layout.kubelet_config == KUBESPRAY_KUBELET_CONFIG for host in situation.touched):
        version = str(situation.target).removeprefix("v")
        text = "Kubespray set up this cluster. Its next run installs the version in its inventory, even an older one"
        remedy = (
            f"afterwards, set kube_version: {version} in the inventory. Or upgrade with Kubespray, which also "
            "upgrades the network plugin, CoreDNS and containerd:\n"
            f"ansible-playbook upgrade-cluster.yml -b -i INVENTORY -e kube_version={version}"
        )
        yield Finding("Kubespray", Severity.WARNING, CLUSTER, text, remedy)


def images(situation: Situation) -> Iterator[Finding]:
    """Find images that a control plane has yet to pull."""
    for name, wanted in sorted(situation.needed_images.items()):
        there = situation.hosts[name].images | situation.imported_images
        if missing := [image for image in wanted if image not in there]:
            text = f"images to pull before any node is cordoned: {', '.join(missing)}"
            if later := [str(hop.to) for hop in situation.hops[1:]]:
                text += f"; those of {', '.join(later)} are not known yet"
            yield Finding("ImagesToPull", Severity.NOTE, name, text, "see that the node reaches its registry")
    for name, reason in sorted(situation.unlisted_images.items()):
        text = f"the images that the node needs are not known: {reason}"
        remedy = f"on {name}: kubeadm config images list; if that fails, the upgrade cannot pull them, and stops there"
        yield Finding("ImagesUnknown", Severity.ERROR, name, text, remedy)


# ---- disks ----------------------------------------------------------------------------------------------------------


def disks(situation: Situation) -> Iterator[Finding]:
    """Check the free space for packages, images and kubeadm's copies."""
    for host in situation.touched:
        needs = [("/", PACKAGES_BYTES, "programs" if host.source == "files" else "packages")]
        if host.source in _CACHES:
            needs.append((_CACHES[host.source][0], PACKAGES_BYTES, "downloaded packages"))
        if host.control_plane:
            # Source: kubeadm copies the data directory before each upgrade of etcd, and never removes a copy.
            data = sum(size_bytes for path, size_bytes in host.sizes_bytes.items() if path != BACKUPS)
            copies = COPIES_BYTES + data * max(1, len(situation.hops))
            directory = BACKUPS if BACKUPS in host.disks else "/etc/kubernetes"  # the first upgrade makes BACKUPS
            needs.append((directory, copies, f"kubeadm's copies in {BACKUPS}"))
            if any(image not in host.images for image in situation.needed_images.get(host.node, ())):
                needs.append((CONTAINERD_DATA, IMAGES_BYTES * len(situation.hops), "images"))
        free: dict[str, int] = {}
        by_mount: defaultdict[str, list[tuple[int, str]]] = defaultdict(list)
        for path, need, content in needs:  # directories of one file system share its free space
            disk = host.disks.get(path) or host.disks.get("/")
            mount = disk.mount if disk else "/"
            free[mount] = disk.free_bytes if disk else 0
            by_mount[mount].append((need, content))
        for mount, parts in by_mount.items():
            total = sum(need for need, _ in parts)
            if free[mount] < total:
                listed = ", ".join(f"{size(need)} for {content}" for need, content in parts)
                text = f"{mount} has {size(free[mount])} free of {size(total)} needed: {listed}"
                clean = _CACHES.get(host.source, ("", ""))[1]
                remedy = f"free some space: {clean}journalctl --vacuum-size=200M; old copies in {BACKUPS}"
                yield Finding("DiskSpace", Severity.ERROR, host.node, text, remedy)


# ---- kubeadm --------------------------------------------------------------------------------------------------------


def kubeadm(situation: Situation) -> Iterator[Finding]:
    """Report kubeadm's own preflight checks, and manifests that kubeadm would overwrite."""
    for name in [host.node for host in situation.touched] if situation.hops else ():
        errors, problem = situation.kubeadm_checks.get(name, ((), "it was not asked"))
        for error in errors:
            if error.check == SYSTEM_VERIFICATION and situation.hosts[name].layout.container:
                yield Finding(error.check, Severity.NOTE, name, error.text, "nothing to do: the node is a container")
                continue
            severity = Severity.ERROR if error.fatal else Severity.WARNING
            remedy = f"fix that, or accept it: --accept {error.check}" if error.fatal else "look into that"
            yield Finding(error.check, severity, name, error.text, remedy)
        if problem:
            text = f"kubeadm's own checks could not run: {problem}"
            remedy = f"run them on {name}: kubeadm upgrade node phase preflight"
            yield Finding("KubeadmPreflight", Severity.ERROR, name, text, remedy)
    for host in situation.touched:
        for path in host.second_manifests:  # kubeadm would wait for a pod that the kubelet may not run
            text = f"{path} is a second manifest of the same pod: the kubelet reads every file there, and runs one pod"
            remedy = (
                f"on {host.node}, if that manifest is not to run: mv '{path}' /etc/kubernetes/    "
                "# if its pod runs, the other one replaces it"
            )
            yield Finding("StrayManifest", Severity.ERROR, host.node, text, remedy)
    yield from _not_compared(situation)
    for name, diff in sorted(situation.manifest_diffs.items()):
        if diff and name in situation.upgrading:
            lines = sum(1 for line in diff.splitlines() if line[:1] in "+-" and line[:3] not in ("+++", "---"))
            text = f"manifests were edited by hand: {lines} lines differ, and kubeadm would overwrite them"
            remedy = (
                "move the changes to extraArgs: kubectl edit configmap kubeadm-config -n kube-system; or to patches "
                "(--patches); or accept that they are lost: --accept EditedManifests"
            )
            yield Finding("EditedManifests", Severity.ERROR, name, text, remedy, diff)


def _not_compared(situation: Situation) -> Iterator[Finding]:
    """Find manifests that could not be compared with what kubeadm would write."""
    for host in (h for h in situation.touched if h.control_plane and situation.hops):
        remedy = f"on {host.node}: kubeadm upgrade diff {host.server}; changes made by hand there would be lost"
        if host.node in situation.not_compared:
            text = f"the manifests could not be compared with kubeadm's: {situation.not_compared[host.node]}"
            yield Finding("ManifestsNotCompared", Severity.ERROR, host.node, text, remedy)
        elif host.node not in situation.manifest_diffs:
            text = f"the manifests are not compared: kubeadm is {host.kubeadm}, the API server is {host.server}"
            yield Finding("ManifestsNotCompared", Severity.WARNING, host.node, text, remedy)


# ---- certificates and clocks ----------------------------------------------------------------------------------------


def certificates(situation: Situation) -> Iterator[Finding]:
    """Find certificates of control planes that expired, or expire soon without being renewed."""
    for host in situation.planes:
        if host.certificates_unread:
            text = f"when the certificates expire is not known: {host.certificates_unread}"
            remedy = f"on {host.node}: kubeadm certs check-expiration"
            yield Finding("CertificatesUnread", Severity.ERROR, host.node, text, remedy)
        # Source: kubeadm 1.36, `upgradeComponent`: certificates are renewed only with a changed manifest.
        on_trial = running_trial(host.manifests.values()) is not None  # its end changes the manifests, too
        changes = host.node in situation.upgrading and any(on_trial or hop.to != host.server for hop in situation.hops)
        for certificate in host.certificates:
            # A missing certificate has no end: only the first control plane has super-admin.conf.
            if not certificate.missing and certificate.ends is not None:
                left_s = certificate.ends - situation.now
                # Source: kubeadm 1.34, `renewCertsByComponent`: etcd's are renewed only if etcd is upgraded.
                skipped = situation.skips_etcd and certificate.name.startswith("etcd-")
                renewed = situation.renews and changes and not skipped
                yield from _certificate(host.node, certificate, left_s, renewed=renewed)


def _certificate(node: str, certificate: Certificate, left_s: float, *, renewed: bool) -> Iterator[Finding]:
    """Source: a kubeadm upgrade renews the certificates that kubeadm can renew, and no CA."""
    name = certificate.name
    if certificate.authority:
        check, soon_s, text = "Authority", AUTHORITY_ENDS_S, f"the CA {name}"
        remedy = "orchestrator certificates replace-ca"
    else:
        check, soon_s, text = "Certificate", CERTIFICATE_ENDS_S, f"the certificate {name}"
        remedy = "orchestrator certificates renew"
        if certificate.external:
            remedy = f"have {name} of {node} signed by its CA: kubeadm cannot renew it, for the CA's key is elsewhere"
    if left_s <= 0:
        text += f" expired {-left_s / 86400:.0f} days ago"
        yield Finding(f"{check}Ended", Severity.FORBIDDEN, node, text, remedy)
    elif left_s < soon_s and (certificate.authority or certificate.external or not renewed):
        text += f" expires in {left_s / 86400:.0f} days, and this upgrade does not renew it"
        yield Finding(f"{check}Ends", Severity.WARNING, node, text, remedy)


def clocks(situation: Situation) -> Iterator[Finding]:
    """Compare clocks with their median, this machine's clock too: certificates, tokens and leases depend on them."""
    middle_s = median_low([0.0, *situation.clocks.values()])
    hosts = [(name, "the clock", offset_s) for name, offset_s in sorted(situation.clocks.items())]
    for where, clock, offset_s in [*hosts, (CLUSTER, "the clock of this machine", 0.0)]:
        distance_s = offset_s - middle_s
        if abs(distance_s) > CLOCK_WARNING_S:
            severity = Severity.ERROR if abs(distance_s) > CLOCK_ERROR_S else Severity.WARNING
            text = f"{clock} is {abs(distance_s):.0f} s {'ahead of' if distance_s > 0 else 'behind'} most others"
            yield Finding("ClockSkew", severity, where, text, "timedatectl set-ntp true, or chronyc makestep")


#: The checks of this module, for `all_checks`.
CHECKS = (
    known,
    repositories,
    keys,
    installed,
    ready,
    binaries,
    gates,
    kubespray,
    images,
    disks,
    kubeadm,
    certificates,
    clocks,
)
