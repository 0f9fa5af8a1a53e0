"""The suites. Alone, each should take at most 40 minutes on two cores."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lab import versions
from lab.errors import LabError
from lab.installation import RELEASES

if TYPE_CHECKING:
    from collections.abc import Mapping

MAX_DURATION_S = 40 * 60
#: The cluster of whichever journey is running, or has last failed.
JOURNEY_CLUSTER = "journey"
#: The directories whose tests start clusters with real nodes.
REAL_NODE_TESTS = ("tests/lab/", "tests/journeys/")


@dataclass(frozen=True, slots=True)
class Suite:
    """One run of pytest."""

    name: str  # the key in the results file
    paths: tuple[str, ...]
    markers: str = "suite"  # tests/conftest.py gives this marker to every test that `make test` leaves out
    needs_root: bool = True
    environment: Mapping[str, str] = field(default_factory=dict)
    options: tuple[str, ...] = ()  # further arguments of pytest
    max_duration_s: int = MAX_DURATION_S

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of pytest."""
        return (*self.paths, "-m", self.markers, *self.options)

    @property
    def has_real_nodes(self) -> bool:
        """Whether it starts a cluster with real nodes."""
        return any(path.startswith(REAL_NODE_TESTS) for path in self.paths)


def _modules(directory: str, names: str) -> tuple[str, ...]:
    return tuple(f"tests/{directory}/test_{name}.py" for name in names.split())


def _on_fakes(name: str, *paths: str) -> Suite:
    """All tests below these paths, with every case of each matrix and every example of each property."""
    parallel = ("-n", "auto", "--dist", "worksteal")
    return Suite(name, paths, markers="", needs_root=False, environment={"MATRICES": "whole"}, options=parallel)


def _on_api(name: str, modules: str, *, needs_root: bool = False) -> Suite:
    return Suite(name, _modules("api", modules), needs_root=needs_root)


def _on_old_api(version: str) -> Suite:
    """The essential API tests, on the control plane of an old version."""
    name = f"api-{version.rpartition('.')[0]}"
    environment = {"LAB_VERSION": version}
    return Suite(name, ("tests/api", "tests/contract"), "api and not suite", needs_root=False, environment=environment)


def _on_nodes(name: str, modules: str) -> Suite:
    return Suite(name, _modules("lab", modules))


def _measuring(name: str, modules: str) -> Suite:
    """Its log keeps the figures that the tests print."""
    return replace(_on_nodes(name, modules), options=("--capture=no",))


def _journey(name: str) -> Suite:
    """All stages run, even after a failed one, so that the result lists every fault."""
    return Suite(name, _modules("journeys", name.replace("-", "_")), options=("--keep-going",))


def _random_journey(seed: int) -> Suite:
    return replace(_journey("random"), name=f"random-{seed}", environment={"JOURNEY_SEED": str(seed)})


def _released_runs(commit: str) -> Suite:
    return replace(_on_nodes(f"release-{commit}", "released_runs"), options=("-k", commit))


_NEWEST = {"LAB_VERSION": versions.NEWEST}

SUITES = (
    _journey("year-upgrade"),
    _journey("year-maintenance"),
    _journey("docs"),
    _journey("bad-updates"),
    _journey("minor-versions"),
    replace(_journey("catch-up"), max_duration_s=90 * 60),
    _journey("upgrade-faults"),
    _journey("trials"),
    _journey("binaries"),
    _journey("dnf"),
    _journey("ubuntu"),
    _journey("machines"),
    _journey("restores"),
    _journey("stored-runs"),
    _journey("members"),
    _journey("rebuilds"),
    _journey("rebuilds-ha"),
    _journey("services-upgrade"),
    _journey("services-rollback"),
    _journey("services-recovery"),
    _journey("external-etcd"),
    *(_random_journey(seed) for seed in range(1, 6)),
    _on_fakes(
        "matrices",
        "tests/unit",
        *(f"tests/scenario/{name}" for name in ("add_ons", "cli", "cluster", "engine", "kube", "local", "transport")),
        *_modules("scenario", "at_exit crash_matrix planted_secrets released released_data"),
    ),
    _on_fakes("matrices-commands", "tests/scenario/commands", "tests/scenario/preflight"),
    _on_fakes("matrices-maintenance", "tests/scenario/maintenance"),
    _on_fakes("operations", "tests/scenario/operations"),
    _on_fakes("random-simulated", *_modules("scenario/random_journey", "random_journey found_faults")),
    _on_fakes("simulated-years", *_modules("scenario/random_journey", "year")),
    Suite("install", ("tests/install",), needs_root=False),
    Suite("hosts", ("tests/hosts", "tests/contract")),
    _on_api(
        "api-drain",
        "drain drain_applications drain_order kill stored_runs leadership written eviction_requests moves_admission "
        "moves_field moves_real replacements",
    ),
    _on_api("api-differential", "drain_differential"),
    _on_api("api-forecast", "forecast forecast_scheduler scale"),
    _on_api(
        "api-access",
        "credentials kubectl_logins kubectl_parity kubectl_scripts rbac certificate_queries wait_for addons",
    ),
    _on_api("api-upgrade-changes", "upgrade_changes"),
    _on_api("api-kubeadm-versions", "kubeadm_versions"),
    _on_api("api-playbooks", "play fleet fleet_stages rehearse rancher_commands released_programs"),
    _on_api("api-resources", "resources_destinations resources_export resources_restore restore_harm"),
    _on_api("api-etcd", "contents_real decryption_real new_address_real served_real snapshots_real stale_members"),
    _on_api("api-old-etcd", "old_etcd"),
    _on_api("api-stores", "stores_azure stores_s3 stores_seaweedfs"),
    _on_api("api-lab", "control_planes kubelets simulated_demo"),
    _on_api("api-versions", "versions oldest_kubeadm migrations"),
    Suite("api-newest", ("tests/contract", "tests/api"), "api and not lab_full", needs_root=False, environment=_NEWEST),
    *(_on_old_api(version) for version in versions.OLD_API_TIERS),
    _on_nodes("exercises", "exercises"),
    Suite("exercises-1.20", _modules("lab", "exercises"), "not lab_full", environment={"LAB_VERSION": "1.20.3"}),
    _on_nodes("drains", "maintenance unnoticed_drains outages"),
    _measuring("forecasts", "forecasts"),
    _on_nodes("field-cases", "field_cases"),
    _on_nodes("between-nodes", "between_nodes fleet_views"),
    _on_nodes("rollout-jobs", "rollout_jobs"),
    _on_nodes("k3s-and-rke2", "rancher_hosts"),
    replace(_on_nodes("own-kernel", "own_kernel"), options=("--durations=0",), max_duration_s=90 * 60),
    _measuring("lost-nodes", "node_down"),
    _on_nodes("power", "cluster_power"),
    _on_nodes("power-faults", "cluster_power_data"),
    _on_nodes("certificates", "certificates certificates_field"),
    _on_nodes("certificates-ha", "certificates_full"),
    _on_nodes("backups", "backups_from_cron etcd_backups etcd_tools restored_application"),
    _on_nodes("upgrade-edits", "upgrade_edits"),
    _on_nodes("restore-cases", "etcd_restore etcd_restore_old_ca etcd_restore_preflight"),
    Suite("etcd-newest", _modules("lab", "etcd_backups etcd_restore"), environment=_NEWEST),
    _on_nodes("rehearsals", "rehearsals"),
    _on_nodes("ci-jobs", "ci_jobs"),
    _on_nodes("rollbacks", "rollback_settings unfinished_states signing_key"),
    _on_nodes("worker-rollbacks", "rollback_workers"),
    _measuring("data-checks", "try_data_measure"),
    *(_released_runs(commit) for commit in RELEASES),
    _on_nodes("imitations", "imitations"),
    _on_nodes("tutorial", "tutorial"),
    _on_nodes("demo", "demo"),
    _on_nodes("lab-clusters", "lifecycle machines killed_up from_scratch several"),
    _on_nodes("lab-nodes", "nodes node_hosts node_packages pod_network reboots ssh upgrade_watchers"),
)


def find(name: str) -> Suite:
    """Return the suite with this name."""
    for suite in SUITES:
        if suite.name == name:
            return suite
    raise LabError(f"there is no suite {name!r}", remedy="list the suites: make suites")
