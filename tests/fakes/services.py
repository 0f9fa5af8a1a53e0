"""systemd services, as hosts report them and as plans store them."""

from orchestrator.cluster.facts.services import SystemdService
from orchestrator.commands.upgrade.facts import HostBinary, HostService
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, MemberStatus


def section(*head, text=""):
    return "".join([f"@@{' '.join(head)}\n", *(f" {line}\n" for line in text.splitlines())])


def service_answer(component, *, version="1.33.4", pid="7", flags="", next_flags="", **more):
    """What `SERVICES` reports about one unit."""
    unit = f"{component}.service"
    facts = {
        "ActiveState": "active" if pid else "inactive", "SubState": "running" if pid else "dead", "Direct": "yes",
        "FragmentPath": f"/etc/systemd/system/{unit}", "Program": f"/usr/local/bin/{component}", "Pid": pid,
        "Installed": f"Version: v{version}", "Running": pid and f"Version: v{version}", **more,
    }  # fmt: skip
    return (
        section("service", component, unit, text="\n".join(f"{key}={value}" for key, value in facts.items()))
        + section("unit", component, unit, text=next_flags)
        + section("process", component, unit, text=flags)
    )


def placed(host, component, version="", *, kept=(), program=None, tools=None, **facts):
    """A service that runs; a member of etcd has the name of its host."""
    at, path = parse(version or ("3.5.26" if component == "etcd" else "1.33.4")), f"/bin/{component}"
    known = {
        "installed_version": at,
        "running_version": at,
        "pid": 7,
        "flags": {"name": host},
        "state": "inactive (dead)",
    } | facts
    known.setdefault("next_flags", known["flags"])
    there = HostBinary(path, at, tuple(map(parse, kept)), **(program or {}))
    return HostService(host, SystemdService(component, f"{component}.service", path, **known), there, tools or {})


def members(*names, version="3.5.26", leader=1, down=(), **more):
    """The members of etcd, with the ids 1, 2, …."""
    listed = tuple(Member(n, name, (f"https://{name}:2380",), (name,)) for n, name in enumerate(names, 1))
    up = [member for member in listed if member.name not in down]
    statuses = tuple(MemberStatus(m.name, m.id, version, leader=leader) for m in up)
    return EtcdFacts(listed, statuses, {m.name: "" for m in up}, **more)
