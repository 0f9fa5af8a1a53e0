"""What must hold on the simulated cluster after a command. This uses none of the program's health code."""

from tests.fakes.site_machines import LIST, minor_of
from tests.fakes.site_probes import leftovers


def shortcomings(site, version, *, cordoned=()):
    """Return everything that is wrong two minutes later. All hosts must be at `version`, unless that is None."""
    site.pass_time(120)
    found = [*site.rules.broken, *_of_nodes(site, cordoned), *_of_workloads(site), *_of_etcd(site), *leftovers(site)]
    if version and site.kubernetes != version:
        found.append(f"configured for {site.kubernetes}")
    for name, machine in site.machines.items():
        found += [f"{name}: {text}" for text in _of_host(machine)]
        if version:
            found += [f"{name}: {text}" for text in _of_versions(machine, version)]
    return found


def _of_nodes(site, cordoned):
    out = {name for name, owner in site.cordons().items() if owner}
    if out != set(cordoned):
        yield f"cordoned: {sorted(out)}"
    if site.tokens:
        yield f"bootstrap tokens: {sorted(site.tokens)}"


def _of_workloads(site):
    for controller in site.controllers():
        ready = sum(pod.ready for pod in site.controlled(controller))
        if ready < controller.replicas:
            yield f"{controller.owner.name} has {ready} of {controller.replicas}"
    yield from (f"budget {budget.key}" for budget in site.budgets.values() if budget.healthy < budget.needed)


def _of_etcd(site):
    voters = sorted(member.name for member in site.members.values() if not member.learner)
    if not site.external and (voters != site.members.names() or voters != sorted(m.name for m in site.planes())):
        yield f"etcd's members: {list(site.members.values())}"


def _of_host(machine):
    if machine.components != {**machine.manifests, **machine.units.binaries} or not machine.units.runs("kubelet"):
        yield f"runs {machine.components} of {machine.manifests}"
    if machine.left or machine.unfinished:
        yield f"left {machine.left}, unfinished: {machine.unfinished!r}"


def _of_versions(machine, version):
    for name, package in machine.packages.items():
        if (package.version, package.held, package.state) != (version, True, "ok installed"):
            yield f"{name}: {package}"
    if (machine.running, machine.replaced, machine.settings) != (version, False, version):
        yield f"kubelet {machine.running}, replaced: {machine.replaced}, settings of {machine.settings}"
    if (reported := machine.site.nodes[machine.name].kubelet_version) != f"v{version}":
        yield f"kubelet {reported} in the API"
    if f"/v{minor_of(version)}/".encode() not in machine.files[LIST]:
        yield f"repository {machine.files[LIST]}"
    if machine.plane and machine.server != version:
        yield f"API server {machine.server}"
