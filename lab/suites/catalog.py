"""The suites. Each runs alone, and should take at most 40 minutes on two cores."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lab import versions
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Mapping

MAX_DURATION_S = 40 * 60
#: The cluster of whichever journey is running, or has last failed.
JOURNEY_CLUSTER = "journey"


@dataclass(frozen=True, slots=True)
class Suite:
    """One run of pytest."""

    name: str  # the key in the results file
    paths: tuple[str, ...]
    markers: str = "suite"  # tests/conftest.py gives this marker to every test that `make test` leaves out
    needs_root: bool = True
    environment: Mapping[str, str] = field(default_factory=dict)
    options: tuple[str, ...] = ()  # further arguments of pytest

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of pytest."""
        return (*self.paths, "-m", self.markers, *self.options)


def _modules(directory: str, names: str) -> tuple[str, ...]:
    return tuple(f"tests/{directory}/test_{name}.py" for name in names.split())


def _on_fakes(name: str, *paths: str) -> Suite:
    """All tests below these paths, with every case of each matrix and every example of each property."""
    parallel = ("-n", "auto", "--dist", "worksteal")
    return Suite(name, paths, markers="", needs_root=False, environment={"MATRICES": "whole"}, options=parallel)


def _on_api(name: str, modules: str, *, needs_root: bool = False) -> Suite:
    return Suite(name, _modules("api", modules), needs_root=needs_root)


def _on_nodes(name: str, modules: str) -> Suite:
    return Suite(name, _modules("lab", modules))


def _journey(name: str) -> Suite:
    """All stages run, even after a failed one, so that the result lists every fault."""
    return Suite(name, _modules("journeys", name.replace("-", "_")), options=("--keep-going",))


def _random_journey(seed: int) -> Suite:
    return replace(_journey("random"), name=f"random-{seed}", environment={"JOURNEY_SEED": str(seed)})


_NEWEST = {"LAB_VERSION": versions.NEWEST}

SUITES = (
    _journey("year-upgrade"),
    _journey("year-maintenance"),
    _journey("bad-updates"),
    *(_random_journey(seed) for seed in range(1, 6)),
    _on_fakes(
        "matrices",
        "tests/unit",
        *(
            f"tests/scenario/{name}"
            for name in ("add_ons", "cli", "cluster", "commands", "engine", "kube", "maintenance", "transport")
        ),
        *_modules("scenario", "at_exit child_process crash_matrix planted_secrets released released_data"),
    ),
    _on_fakes("operations", "tests/scenario/operations"),
    _on_fakes("random-simulated", "tests/scenario/random_journey"),
    Suite("install", ("tests/install",), needs_root=False),
    Suite("hosts", ("tests/hosts", "tests/contract")),
    _on_api(
        "api-drain",
        "drain drain_applications drain_order kill leadership written eviction_requests moves_admission moves_field "
        "moves_real replacements",
    ),
    _on_api("api-differential", "drain_differential"),
    _on_api("api-forecast", "forecast forecast_scheduler scale"),
    _on_api("api-access", "credentials kubectl_logins kubectl_parity rbac certificate_queries wait_for addons"),
    _on_api("api-playbooks", "play fleet fleet_stages rehearse rancher_commands released_programs"),
    _on_api("api-resources", "resources_destinations resources_export resources_restore restore_harm"),
    _on_api("api-etcd", "contents_real decryption_real new_address_real served_real snapshots_real stale_members"),
    _on_api("api-stores", "stores_azure stores_s3"),
    _on_api("api-lab", "control_planes kubelets simulated_demo"),
    _on_api("api-versions", "versions"),
    Suite("api-newest", ("tests/contract", "tests/api"), "api and not lab_full", needs_root=False, environment=_NEWEST),
    _on_nodes("exercises", "exercises"),
    _on_nodes("drains", "maintenance several killed_playbook ci_jobs unnoticed_drains outages"),
    _on_nodes("forecasts", "forecasts field_cases"),
    _on_nodes("between-nodes", "between_nodes rollout_jobs fleet_views"),
    _on_nodes("os-updates", "os_upgrade reboots rancher_hosts signing_key"),
    _on_nodes("virtual-machine", "own_kernel"),
    _on_nodes("dnf", "dnf_nodes"),
    _on_nodes("add-and-remove", "node_add node_add_containerd node_remove replaced_workers"),
    _on_nodes("lost-nodes", "node_down"),
    _on_nodes("power", "cluster_power cluster_power_data"),
    _on_nodes("certificates", "certificates certificates_field"),
    _on_nodes("certificates-ha", "certificates_full"),
    _on_nodes("backups", "etcd_backups etcd_tools restored_application"),
    _on_nodes("restores", "etcd_restore etcd_restore_old_ca etcd_restore_preflight"),
    _on_nodes("restores-ha", "etcd_restore_three"),
    _on_nodes("rebuilds", "etcd_rebuild"),
    _on_nodes("member-replacement", "etcd_replace"),
    _on_nodes("etcd-services", "etcd_services"),
    Suite("etcd-newest", _modules("lab", "etcd_backups etcd_restore"), environment=_NEWEST),
    _on_nodes("upgrade", "upgrade upgrade_shapes try_data"),
    _on_nodes("upgrade-edits", "upgrade_edits"),
    _on_nodes("upgrade-faults", "upgrade_faults"),
    _on_nodes("upgrade-faults-ha", "upgrade_faults_three"),
    _on_nodes("upgrade-services", "upgrade_services"),
    _on_nodes("upgrade-files", "upgrade_without_packages rehearsals"),
    _on_nodes("trials", "upgrade_trial"),
    _on_nodes("rollbacks", "rollback_settings unfinished_states"),
    _on_nodes("data-checks", "try_data_measure"),
    _on_nodes("released-runs", "released_runs"),
    _on_nodes("imitations", "imitations"),
    _on_nodes("demo", "demo"),
    _on_nodes("lab-clusters", "lifecycle from_scratch machines"),
    _on_nodes("lab-nodes", "nodes node_hosts node_packages pod_network ssh upgrade_watchers"),
)


def find(name: str) -> Suite:
    """Return the suite with this name."""
    for suite in SUITES:
        if suite.name == name:
            return suite
    raise LabError(f"there is no suite {name!r}", remedy="list the suites: make suites")
