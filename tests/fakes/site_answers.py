"""The framed answers of an in-memory host to the queries in `cluster.facts.queries`."""

import hashlib
import json

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.kubeadm import BACKUPS, STATIC_PODS
from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES
from orchestrator.cluster.facts.pod_logs import CRASHES
from orchestrator.cluster.facts.units import UNITS
from orchestrator.cluster.unfinished.facts import STATES
from orchestrator.commands.upgrade.chores.facts import KUBELET_ENV
from orchestrator.commands.upgrade.chores.steps import READ_WITH_MODE
from orchestrator.commands.upgrade.proxy_steps import READ_PROXY_SERVER
from orchestrator.commands.upgrade.read_membership import MEMBERSHIP
from orchestrator.commands.upgrade.try_data.command import FIND_IMAGE, TRY_DATA
from orchestrator.maintenance.backups.snapshot_steps import REMOVABLE_PATHS
from orchestrator.maintenance.etcd.queries import ETCD, ETCD_ELSEWHERE, ETCD_HASH, ETCD_HOST, ETCD_KEYS, RESTORE_TOOL
from orchestrator.maintenance.kubeadm.packages.hold_steps import HOLDS
from orchestrator.maintenance.nodes.updates.command_steps import READ_PENDING_SHUTDOWN, READ_WORKING_DIRECTORY
from orchestrator.maintenance.nodes.updates.facts import INSTALLED, UPDATES
from orchestrator.maintenance.nodes.updates.readiness import ACTIVITY, READINESS
from orchestrator.maintenance.nodes.updates.reboot_steps import BOOT
from tests.fakes import apt_scripts
from tests.fakes.apt_scripts import OFFERS
from tests.fakes.encryption import encryption_answers
from tests.fakes.membership import membership_answer
from tests.fakes.prerequisites import PREREQUISITE_ANSWERS
from tests.fakes.rollbacks import rollback_answers
from tests.fakes.services import section
from tests.fakes.site_machines import LEFT, MANIFESTS, minors_named, snapshot_of
from tests.fakes.site_probes import node_port_error
from tests.fakes.site_signing_keys import LEGACY_ENTRY
from tests.fakes.unfinished import states_of_machine

#: Of the cluster.
ID = 0x1BB1B1D9C4E2E6D0
#: Of a cluster that a member started after it lost its data, and of its only member.
STRAY_ID = 0x5757
RAFT_INDEX = 100


def answer(machine, query, words, since, stdin=b""):
    """Return the answer. A query that observes the host for a while starts at `since`."""
    if query in machine.answers:
        return machine.answers[query]()
    if query in machine.part_answers:
        return machine.part_answers[query](*words, **({"stdin": stdin} if stdin else {}))
    answers = {
        queries.HOST_VERSIONS: lambda: _look(machine),
        queries.JOB_PLANS: lambda: _plans_with_files(machine),
        REMOVABLE_PATHS: lambda: "\n".join(p for p in words if p in machine.files or machine.is_empty_directory(p)),
        queries.EXAMINE: lambda: _examine(machine),
        READ_WITH_MODE: lambda: f"600\n{machine.files[words[0]].decode()}",
        queries.CLOCK: lambda: section("clock", text=f"{machine.site.wall() + machine.ahead_s:.3f}"),
        LAYOUT: lambda: _layout(machine),
        STATES: lambda: states_of_machine(machine),
        ETCD: lambda: _etcd(machine),
        ETCD_ELSEWHERE: lambda: _etcd_elsewhere(machine),
        ETCD_HOST: lambda: _etcd_host(machine, *words),
        RESTORE_TOOL: lambda: section("tool", text="/proc/548/root/usr/local/bin/etcdutl"),
        ETCD_KEYS: lambda: section("keys", text=machine.listed_keys) + section("end"),
        ETCD_HASH: lambda: _etcd_hash(machine, int(words[0])),
        MEMBERSHIP: lambda: _membership(machine, words),
        queries.API: lambda: _api(machine, float(words[0]), since),
        CRASHES: lambda: "",
        queries.ENDPOINT: lambda: _endpoint(machine),
        queries.STATIC_PODS: lambda: _static_pods(machine),
        queries.CONNECT: lambda: _connect(machine, words),
        queries.WATCHES: lambda: section("watches", text=str(machine.followers())),
        queries.DEPRECATED_API_REQUESTS: lambda: section("requested", text="\n".join(machine.requested)),
        UPDATES: lambda: machine.system.would_update(section) + _reboot(machine),
        INSTALLED: lambda: machine.system.state_of(words, section),
        HOLDS: lambda: section("held", text="\n".join(name for name, p in machine.packages.items() if p.held)),
        UNITS: lambda: section("unit", "kubelet", "kubelet", "active", text=f"Kubernetes v{machine.running}"),
        BOOT: lambda: _boot(machine),
        READ_WORKING_DIRECTORY: lambda: _working_directory(machine, *words),
        READ_PENDING_SHUTDOWN: lambda: "",
        READINESS: lambda: _readiness(machine) + _swap(machine),
        ACTIVITY: lambda: _readiness(machine),
        queries.REBOOT: lambda: _reboot(machine),
        queries.KUBEADM_BACKUPS: lambda: _kept(machine),
        OFFERS: lambda: _offers(machine, *words),
        apt_scripts.PREFLIGHT: lambda: section("preflight", "0") + section("end", text="done"),
        queries.ETCD_DATA_MISMATCH: lambda: _other_data(machine, *words),
        FIND_IMAGE: lambda: "".join(
            section(n, text=f"k8s.io/kube-apiserver:{words[0]}") for n in ("api-server-image", "host-images")
        ),
        TRY_DATA: lambda: "@@objects 300 /registry/\n@@asked new\n@@asked present\n",
        READ_PROXY_SERVER: lambda: section("server", text=machine.proxy_server),
    }
    answers |= PREREQUISITE_ANSWERS | rollback_answers(machine, words)
    answers |= encryption_answers(machine, words)
    assert query in answers, f"add an answer to the query {query.name} here"
    return answers[query]()


def without_restore_tool(tag, *, ctr=True, missing=()):
    """Return the answer to `RESTORE_TOOL` of a host that has no such tool."""
    answer = "".join(section("missing", name) for name in missing)
    answer += section("image", text=f"registry.k8s.io/etcd:{tag}") + section("tool")
    return answer + section("ctr", text="/usr/bin/ctr" if ctr else "")


def _plans_with_files(machine):
    paths = [path.removeprefix(f"{LEFT}/") for path in machine.files if path.startswith(f"{LEFT}/")]
    return "\n".join(sorted(machine.left | {path.partition("/")[0] for path in paths}))


def _layout(machine):
    binaries = [name for name in ("kubectl", "kubeadm") if name not in machine.missing_binaries]
    parts = [section("on-path", name, text=f"/usr/bin/{name}") for name in binaries]
    parts.append(section("flags", "kube-apiserver", text=f"client-ca-file={machine.site.pki.directory}/ca.crt"))
    parts.append(section("container", text="docker" if machine.power.container else ""))
    return "".join(parts)


def _examine(machine):
    services = "".join(section("service", name) for name in machine.units.binaries)
    packages = [name for name in machine.system.installed if "containerd" in name]
    services += "".join(section("containerd-package", text=name) for name in packages)
    if KUBELET_ENV in machine.files:
        flags = machine.files[KUBELET_ENV].decode()
        arguments = ["kubelet", *flags.split('"')[1].split()]
        services += section("file", KUBELET_ENV, text=flags) + section("arguments", text="\n".join(arguments))
    return _look(machine) + services + section("disk", "/", text="overlay 100000000000 1 90000000000 1% /")


def _look(machine):
    running = f"/usr/bin/kubelet{' (deleted)' if machine.replaced else ''}"
    installed = [
        f"{name}\t{p.version}-1.1\t{'hold' if p.held else 'install'} {p.state}" for name, p in machine.packages.items()
    ]
    parts = [
        section("boot", text=f"boot-{machine.boots}"),
        section("os", text="Debian GNU/Linux 12 (bookworm)\n/usr/bin/apt-get"),
        section("server", text=f"https://{machine.address if machine.asks_itself else 'api.example.org'}:6443"),
        section("kubeadm", text=f"v{machine.packages['kubeadm'].version}"),
        section("kubelet", text=f"Kubernetes v{machine.packages['kubelet'].version}"),
        section("running", running, text=f"Kubernetes v{machine.running}"),
        section("installed", text="\n".join(installed)),
        section("half-installed", text=machine.unfinished),
        section("images", text="\n".join(machine.images)),
    ]
    lists = [path for path in machine.files if path.endswith((".list", ".sources"))]
    named = {path: minors_named(machine.files[path]) for path in sorted(lists)}
    for path, minors in named.items():
        entry = machine.files[path].decode().strip()
        if minors or entry == LEGACY_ENTRY:
            shown = entry if entry == LEGACY_ENTRY or entry.startswith("deb https://pkgs.k8s.io") else "deb …"
            parts.append(section("source", path, *minors, text=shown))
    parts += [section("stray", path) for path in machine.files if _is_stray(path)]
    parts += [section("manifest", f"{MANIFESTS}/{name}.yaml", text=machine.manifest(name)) for name in STATIC_PODS
              if name in machine.manifests]  # fmt: skip
    parts += [section("component", name, "7", text=_says(name, machine.components[name])) for name in STATIC_PODS
              if machine.up(name)]  # fmt: skip
    return "".join(parts)


def _is_stray(path):
    directory, _, name = path.rpartition("/")
    return directory == MANIFESTS and name.removesuffix(".yaml") not in STATIC_PODS


def _readiness(machine):
    blockers, until = machine.readiness
    return blockers if machine.site.wall() < until else ""


def _swap(machine):
    return section("kubelet", text="kubelet") + section("swap", text=machine.units.swap) if machine.units.swap else ""


def _reboot(machine):
    return section({True: "required", False: "current", None: "unknown"}[machine.needs_reboot])


def _boot(machine):
    units = {"containerd": "active", "kubelet": "active", **machine.faults.get("units", {})}
    return section("boot", text=f"boot-{machine.boots}") + "".join(
        section("unit", name, state) for name, state in units.items()
    )


def _kept(machine):
    parts = []
    for when, versions, data in machine.kept:
        directory = f"{BACKUPS}/kubeadm-backup-manifests-{when}"
        for name, version in versions.items():
            parts.append(
                section("manifest", f"{directory}/{name}.yaml", directory, text=machine.manifest(name, version))
            )
        copy = f"{BACKUPS}/kubeadm-backup-etcd-{when}"
        parts += [section("data", f"{copy}/etcd", copy)] if data else []
    running = [e for e in machine.errands.values() if e.state == "running"]
    parts += [section("work", "kubeadm", "77") for e in running if "kubeadm" in e.argv]
    return "".join([*parts, section("end")])


def _other_data(machine, now, then):
    return "" if now == then else section("other", then, text=machine.written.get(then, ""))


def _says(name, version):
    return f"etcd Version: {version.partition('-')[0]}" if name == "etcd" else f"Kubernetes v{version}"


def _api(machine, lasts_s, since):
    """Evaluate the whole period at once, because threads that share a fake clock see it jump."""
    end = since + lasts_s
    broken = machine.breaks("kube-apiserver", since, end)
    machine.site.pass_time(max(0.0, (end if broken is None else broken) - machine.site.wall()))
    if broken is not None or not (lasts_s or machine.serves()):
        refused = section("broken", "readyz", text="The connection to the server was refused")
        return refused + (section("crashed", "kube-apiserver", text=machine.crash_log) if machine.crash_log else "")
    return section("version", text=json.dumps({"gitVersion": f"v{machine.server}"}, indent=2))


def _endpoint(machine):
    if not machine.site.broke("endpoint"):
        return ""
    return section("broken", "https://api.example.org:6443", text="Unable to connect to the server: EOF")


def _static_pods(machine):
    """A manifest's hash is its version here."""
    wanted = "\n".join(f"{name}-{version}" for name, version in machine.manifests.items())
    stale, late = machine.faults.get("static pods", ()), machine.faults.get("mirrors", ())
    mirrors = "\n".join(f"{n}-{v}" for n, v in machine.manifests.items() if n not in late)
    pods = [
        section("pod", name, text=f"{name}-{'stale' if name in stale else version}")
        for name, version in machine.components.items()
        if machine.up(name)
    ]
    return "".join([section("wanted", text=wanted), section("mirror", text=mirrors), *pods])


def _connect(machine, words):
    """Pods on the same host respond regardless of network faults."""
    where = {endpoint: pod for pod in machine.site.pods.values() for endpoint in pod.endpoints}

    def error(address, port):
        if host := next((each for each in machine.site.machines.values() if each.address == address), None):
            return node_port_error(host, int(port))
        pod = where.get((address, int(port)))
        if pod is None or pod.key in machine.site.silent:
            return "Connection refused"
        there = machine.site.machines[pod.node]
        cut = there.faults.get("network") == "firewall" or machine.faults.get("network") == "routes"
        return "No route to host" if there is not machine and (cut or not there.reachable) else ""

    pairs = zip(words[::2], words[1::2], strict=True)
    return "".join(section("connection", *pair, text=error(*pair)) for pair in pairs)


# ---- etcd -------------------------------------------------------------------------------------------------------


def _client(machine):
    return f"https://{machine.name}:2379"


def _status(machine, endpoint):
    versions = [each.components["etcd"] for each in machine.site.planes() if each.up("etcd")]
    member = machine.site.members.get(machine.etcd.member_id)
    used_bytes = machine.db_size_bytes or len(snapshot_of(machine.name, machine.site.revision))
    reported = {
        "header": {
            "cluster_id": ID,
            "member_id": machine.etcd.member_id,
            "revision": machine.site.revision,
            "raft_term": 3,
        },
        "version": machine.components["etcd"].partition("-")[0],
        "storageVersion": f"{min(versions).rpartition('.')[0]}.0",
        "dbSize": used_bytes + (0 if machine.etcd.defragmented_at else machine.unused_db_bytes),
        "dbSizeInUse": machine.db_size_bytes,
        "leader": machine.site.host(machine.site.leader).etcd.member_id,
        "raftIndex": RAFT_INDEX,
        "raftAppliedIndex": 0 if member and machine.site.wall() < member.in_sync_at else RAFT_INDEX,
    }
    if machine.etcd.stray:
        header = {"cluster_id": STRAY_ID, "member_id": STRAY_ID, "revision": machine.etcd.live.revision}
        reported |= {"header": header, "leader": STRAY_ID}
    return {"Endpoint": endpoint, "Status": reported | ({"isLearner": True} if _learner(machine) else {})}


def _learner(machine):
    member = machine.site.members.get(machine.etcd.member_id)
    return machine.faults.get("etcd") == "learner" or bool(member and member.learner)


def _health(machine, endpoint):
    ill = machine.faults.get("etcd") == "unhealthy" or not machine.up("etcd")
    raised = "".join({1: "NOSPACE ", 2: "CORRUPT "}[each["alarm"]] for each in machine.site.alarms)
    # Every member reports every alarm. Source: seen on etcd 3.6.
    why = {"error": f"Active Alarm(s): {raised}"} if raised and not ill else {}
    return {"endpoint": endpoint, "health": not ill and not raised, "took": "7.902542ms", **why}


def _member_list(site):
    listed = []
    for number, member in site.members.items():
        host = site.machines.get(member.name)
        client_urls = [f"https://{member.name}:2379"] if member.name else []
        entry = {"ID": number, "name": member.name, "peerURLs": [member.peer], "clientURLs": client_urls}
        listed.append(entry | {"isLearner": True} if member.learner or (host and _learner(host)) else entry)
    return listed


def _membership(machine, extra_pages):
    if not machine.up("etcd"):
        return section("failed", text="etcd is not running")
    active = _member_list(machine.site)
    return membership_answer(machine.etcd.member_id, active, [*active, *machine.stale_members], extra_pages)


def _etcd(machine):
    stacked = section("stacked") if "etcd" in machine.manifests else ""
    site, running = machine.site, machine.site.members.running()
    own = site.members.get(machine.etcd.member_id)
    strays = [m for m in site.planes() if m.etcd.stray and m.up("etcd")]
    if machine in strays:
        members = [{"ID": STRAY_ID, "name": machine.name, "peerURLs": [machine.etcd.peer]}]
        listed = {"header": {"cluster_id": STRAY_ID}, "members": [members[0] | {"clientURLs": [_client(machine)]}]}
        responding = asked = [machine]
    elif machine not in running.values() or own.learner or machine.faults.get("etcd") == "mute":
        return stacked
    else:
        listed = {"header": {"cluster_id": ID}, "members": _member_list(site)}
        responding = [*running.values(), *strays]
        asked = [m for m in site.planes() if m.etcd.member_id in site.members or m in strays]
    statuses = [_status(m, _client(m)) for m in responding]
    health = [_health(m, _client(m)) for m in asked]
    said = stacked + section("members", text=json.dumps(listed))
    said += section("status", text=json.dumps(statuses)) + section("health", text=json.dumps(health))
    cut_short, alarms = machine.faults.get("etcd") == "cut short", json.dumps({"alarms": machine.site.alarms})
    return said + section("alarms", text="" if cut_short else alarms)


def _etcd_elsewhere(machine):
    """One member for each URL; the first leads."""
    site = machine.site
    if machine.name not in site.clients:
        return ""
    urls = site.external.split(",")
    members = [
        {"ID": n, "name": f"e{n}", "peerURLs": [f"{url}0"], "clientURLs": [url]} for n, url in enumerate(urls, 1)
    ]
    one = {"version": "3.5.26", "dbSize": 20480, "leader": 1, "raftIndex": 9, "raftAppliedIndex": 9}
    statuses = [
        {"Endpoint": url, "Status": one | {"header": {"cluster_id": ID, "member_id": n, "revision": site.revision}}}
        for n, url in enumerate(urls, 1)
    ]
    ill = machine.faults.get("etcd") == "unhealthy"
    health = [{"endpoint": url, "health": not ill} for url in urls]
    said = section("members", text=json.dumps({"members": members})) + section("status", text=json.dumps(statuses))
    return (
        said + section("health", text=json.dumps(health)) + section("alarms", text=json.dumps({"alarms": site.alarms}))
    )


def _etcd_host(machine, wanted=""):
    """In the format of captured output. With `moved`, it also looks for manifests outside the kubelet's directory."""
    site, local = machine.site, "https://127.0.0.1:2379"
    manifests = machine.manifests | (machine.etcd.moved_by_hand if wanted == "moved" else {})
    manifest, service = "etcd" in manifests, "etcd" in machine.units.binaries
    found = machine.etcd.describe_moved() if wanted == "moved" else ""
    if manifest:
        found += section("manifest", f"{MANIFESTS}/etcd.yaml", text=machine.etcd.manifest())
    if "kube-apiserver" in manifests:
        server = machine.manifest("kube-apiserver", manifests["kube-apiserver"])
        found += section("manifest", f"{MANIFESTS}/kube-apiserver.yaml", text=server)
        found += section("prefix", text=Manifest("", server).flag("etcd-prefix"))
    found += "".join(section("unit", name, f"{name}.service") for name in STATIC_PODS if name in machine.units.binaries)
    if service:
        found += section("directory", machine.data_dir) + section("home", "/usr/local/bin")
    found += section("servers", text=(site.external or local) if machine.plane else "")
    ca_sha256 = f"{machine.ca_sha256 or site.ca_sha256}  /etc/kubernetes/pki/ca.crt"
    found += section("authority", text=ca_sha256 if machine.plane else "")
    flags = {
        "name": machine.name,
        "data-dir": machine.data_dir,
        "wal-dir": "",
        "listen-client-urls": f"{local},{_client(machine)}",
        "advertise-client-urls": _client(machine),
        "initial-advertise-peer-urls": machine.etcd.peer,
        "listen-metrics-urls": "http://127.0.0.1:2381",
    }
    settings = "\n".join(f"{name}={value}" for name, value in flags.items())
    if service and not machine.up("etcd"):
        found += section("configured", text=settings)
        found += "".join(section("tool", name, f"/usr/local/bin/{name}") for name in ("etcdctl", "etcdutl"))
    if machine.up("etcd"):
        cgroup = (
            "system.slice/etcd.service" if service else "kubelet.slice/kubelet-kubepods.slice/cri-containerd-1.scope"
        )
        found += section("process", "548", text=settings) + section("cgroup", text=f"0::/{cgroup}")
        found += section("version", text=_says("etcd", machine.components["etcd"]))
        for name in ("etcdctl", "etcdutl"):
            found += section("tool", name, f"/proc/548/root/usr/local/bin/{name}")
        found += section("status", text=json.dumps([_status(machine, local)]))
        found += section("health", text=json.dumps([_health(machine, local)]))
        found += section("metrics", text=machine.etcd.metrics)
        found += section("defragmented", text=str(machine.etcd.defragmented_at or ""))
    if manifest or service:
        disk = f"/dev/vda 270553174016 53954486272 {machine.free_bytes} 56% /var"
        found += section("data", machine.data_dir, text=f"0 0 700 ?\nno\n{disk}\n129916928\nmember")
    return found + section("end")


def _etcd_hash(machine, revision):
    if not machine.up("etcd"):
        return section("end")
    fault = machine.faults.get("etcd")
    digest = hashlib.sha256(f"{revision} {fault == 'differs'}".encode()).digest()
    at = machine.faults.get("hash", revision)
    reported = {
        "hash": int.from_bytes(digest[:4], "big"),
        "hash_revision": at,
        "compact_revision": machine.etcd.compacted,
    }
    answer = [{"Endpoint": "https://127.0.0.1:2379", "HashKV": reported}]
    # A learner does not serve it.
    said = "" if fault in ("mute", "learner") or at is None else json.dumps(answer)
    return section("hash", text=said) + section("end")


def _offers(machine, minor, key="", _url=""):
    if machine.needed_key not in ("", key):
        return section("update", "100", text="W: GPG error: EXPKEYSIG") + section("madison") + machine.keys
    versions = machine.offers.get(minor, ())
    if not versions:
        return section("update", "100", text="E: The repository does not have a Release file.") + section(
            "madison", text=""
        )
    lines = [
        f"{name} | {v}-1.1 | http://198.18.0.1 Packages"
        for name in KUBERNETES_BINARIES
        for v in versions
        if name not in machine.lacks
    ]
    return section("update", "0") + section("madison", text="\n".join(lines)) + machine.keys


def _working_directory(machine, directory, program):
    files = {path: content for path, content in machine.files.items() if path.startswith(f"{directory}/")}
    listed = "\n".join(f"{hashlib.sha256(content).hexdigest()}  {path}" for path, content in files.items())
    found = section("program", text=program if program in machine.programs else "")
    return (section("files", text=listed) if files else "") + found
