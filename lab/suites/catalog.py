"""The suites. Alone, each should take at most 40 minutes on two cores."""

from __future__ import annotations

import secrets
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from lab import versions
from lab.errors import LabError
from lab.installation import RELEASES_ON_NODES
from lab.state import IMITATIONS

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
    area: tuple[str, ...] = ()  # the directories of the code that it is about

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


def _released_runs(commit: str) -> Suite:
    return replace(_on_nodes(f"release-{commit}", "released_runs"), options=("-k", commit))


def _imitation(name: str) -> Suite:
    return replace(_on_nodes(name, "imitations"), options=("-k", name))


def _emulated(name: str, test_class: str) -> Suite:
    return replace(_on_nodes(name, "own_kernel"), options=("-k", test_class, "--durations=0"), max_duration_s=90 * 60)


def _about(area: tuple[str, ...], *suites: Suite) -> tuple[Suite, ...]:
    return tuple(replace(suite, area=area) for suite in suites)


def _source(directories: str) -> tuple[str, ...]:
    return tuple(f"orchestrator/{directory}" for directory in directories.split())


_NEWEST = {"LAB_VERSION": versions.NEWEST}
_EVERYTHING = ("orchestrator", "playbooks")
_DRAINS = _source("maintenance/drain commands/drain commands/cordon commands/uncordon commands/forecast")
_UPGRADES = _source("commands/upgrade maintenance/kubeadm maintenance/rolling")
_ETCD = _source("commands/etcd maintenance/etcd")
_BACKUPS = _source("commands/etcd maintenance/backups commands/schedule")
_NODES = _source("commands/node commands/reboot commands/os_upgrade maintenance/nodes maintenance/rolling")
_HEALTH = _source("maintenance/health")
_AUTOMATION = ("playbooks", *_source("commands/play commands/rehearse commands/schedule maintenance/automation"))
_RUNS = _source("engine maintenance/runs commands/resume commands/undo")

SUITES = (
    *_about(
        _EVERYTHING,
        _journey("year-upgrade"),
        _journey("year-maintenance"),
        _journey("docs"),
        _journey("dnf"),
        _journey("ubuntu"),
        replace(_journey("random"), environment={"JOURNEY_SEED": str(secrets.randbelow(1_000_000))}),
        _on_nodes("exercises", "exercises"),
        Suite("exercises-1.20", _modules("lab", "exercises"), "not lab_full", environment={"LAB_VERSION": "1.20.3"}),
        _emulated("own-kernel", "TestKernelUpdates"),
        _emulated("exercises-emulated", "TestEmulatedExercises"),
        _on_nodes("field-cases", "field_cases"),
        *map(_imitation, IMITATIONS),
        _on_nodes("tutorial", "tutorial"),
        _on_nodes("demo", "demo"),
        _on_fakes(
            "matrices",
            "tests/unit",
            *(
                f"tests/scenario/{name}"
                for name in ("add_ons", "cli", "cluster", "engine", "kube", "local", "transport")
            ),
            *_modules("scenario", "at_exit crash_matrix planted_secrets released released_data"),
        ),
        _on_fakes("matrices-commands", "tests/scenario/commands", "tests/scenario/preflight"),
        _on_fakes("matrices-maintenance", "tests/scenario/maintenance"),
        _on_fakes("operations", "tests/scenario/operations"),
        _on_fakes("random-simulated", *_modules("scenario/random_journey", "random_journey found_faults")),
        _on_fakes("simulated-years", *_modules("scenario/random_journey", "year")),
        Suite("install", ("tests/install",), needs_root=False),
    ),
    *_about(
        _DRAINS,
        _on_nodes("drains", "maintenance unnoticed_drains outages"),
        _measuring("forecasts", "forecasts"),
        _on_api(
            "api-drain",
            "drain drain_applications drain_order kill stored_runs leadership written eviction_requests "
            "moves_admission moves_field moves_real replacements",
        ),
        _on_api("api-differential", "drain_differential"),
        _on_api("api-forecast", "forecast forecast_scheduler scale"),
    ),
    *_about(
        _UPGRADES,
        _journey("minor-versions"),
        replace(_journey("catch-up"), max_duration_s=90 * 60),
        replace(_journey("catch-up"), name="catch-up-short", environment={"CATCH_UP_TO": "28"}),
        _journey("upgrade-faults"),
        _journey("trials"),
        _journey("binaries"),
        _journey("services-upgrade"),
        _journey("services-rollback"),
        _on_nodes("upgrade-edits", "upgrade_edits"),
        _on_nodes("rollbacks", "rollback_settings unfinished_states signing_key"),
        _on_nodes("worker-rollbacks", "rollback_workers"),
        _measuring("data-checks", "try_data_measure"),
        _on_api("api-upgrade-changes", "upgrade_changes"),
        _on_api("api-kubeadm-versions", "kubeadm_versions"),
    ),
    *_about(
        _ETCD,
        _journey("restores"),
        _journey("members"),
        _journey("rebuilds"),
        _journey("rebuilds-ha"),
        _journey("services-recovery"),
        _journey("external-etcd"),
        Suite(
            "restore-cases",
            (*_modules("lab", "etcd_restore_old_ca etcd_restore_preflight"), *_modules("journeys", "stored_runs")),
            options=("--keep-going",),
        ),
        Suite("etcd-newest", _modules("lab", "etcd_backups etcd_restore"), environment=_NEWEST),
        _on_api("api-etcd", "contents_real decryption_real new_address_real served_real snapshots_real stale_members"),
        _on_api("api-old-etcd", "old_etcd"),
    ),
    *_about(
        _BACKUPS,
        _on_nodes("backups", "backups_from_cron etcd_backups etcd_tools restored_application"),
        _on_api("api-stores", "stores_azure stores_s3 stores_seaweedfs"),
    ),
    *_about(
        _source("commands/resources maintenance/exports"),
        _on_api("api-resources", "resources_destinations resources_export resources_restore restore_harm"),
    ),
    *_about(
        _NODES + _HEALTH,
        _journey("bad-updates"),
        _journey("machines"),
        _on_nodes("between-nodes", "between_nodes fleet_views"),
        _on_nodes("k3s-and-rke2", "rancher_hosts"),
        _measuring("lost-nodes", "node_down"),
    ),
    *_about(_NODES + _source("commands/upgrade transport"), Suite("hosts", ("tests/hosts", "tests/contract"))),
    *_about(
        _source("commands/cluster"),
        _on_nodes("power", "cluster_power"),
        _on_nodes("power-faults", "cluster_power_data"),
    ),
    *_about(
        _source("commands/certificates"),
        _on_nodes("certificates", "certificates certificates_field"),
        _on_nodes("certificates-ha", "certificates_full"),
    ),
    *_about(
        _AUTOMATION,
        _on_nodes("rehearsals", "rehearsals"),
        _on_nodes("ci-jobs", "ci_jobs"),
        _on_nodes("rollout-jobs", "rollout_jobs"),
        _on_api("api-playbooks", "play fleet fleet_stages rehearse rancher_commands released_programs"),
    ),
    *_about(_RUNS, *map(_released_runs, RELEASES_ON_NODES)),
    *_about(
        _source("kube cluster"),
        _on_api(
            "api-access",
            "credentials kubectl_logins kubectl_parity kubectl_scripts rbac certificate_queries wait_for addons",
        ),
        _on_api("api-versions", "versions oldest_kubeadm migrations"),
        Suite(
            "api-newest", ("tests/contract", "tests/api"), "api and not lab_full", needs_root=False, environment=_NEWEST
        ),
        *map(_on_old_api, versions.OLD_API_TIERS),
    ),
    *_about(
        ("lab",),
        _on_api("api-lab", "control_planes kubelets simulated_demo"),
        _on_nodes("lab-clusters", "lifecycle machines killed_up from_scratch several"),
        _on_nodes("lab-nodes", "nodes node_hosts node_packages pod_network reboots ssh upgrade_watchers"),
    ),
)

#: What a release must pass on one commit, as the README words it -> its suites. Those that fail most often come first.
QUALIFICATION: Mapping[str, tuple[str, ...]] = {
    "a year of upgrades and maintenance on a kubeadm cluster with manual edits": ("year-upgrade", "year-maintenance"),
    "upgrades that meet faults, and updates that break a node": ("upgrade-faults", "bad-updates"),
    "etcd restores that fail, are killed or are undone": ("restores",),
    "drains under traffic": ("drains",),
    "the main commands and the tutorial on kind (imitated)": ("kind", "tutorial"),
    "rehearsals in CI": ("rehearsals", "ci-jobs"),
    "backups from cron": ("backups",),
    "a control plane with its own kernel, cgroup v2 and real reboots": ("own-kernel",),
    "a neglected cluster, from 1.24 to 1.28 in one run": ("catch-up-short",),
    "resuming and undoing runs of the previous release": (f"release-{RELEASES_ON_NODES[0]}",),
    "simulated years of killed runs and failing backups": ("simulated-years",),
    "installing with the oldest and the newest dependencies": ("install",),
}


def find(name: str) -> Suite:
    """Return the suite with this name."""
    for suite in SUITES:
        if suite.name == name:
            return suite
    raise LabError(f"there is no suite {name!r}", remedy="list the suites: make suites")


def qualification() -> list[Suite]:
    """Return the suites of `make qualify`, in its order."""
    return [find(name) for names in QUALIFICATION.values() for name in names]


def rotation() -> list[Suite]:
    """Return all other suites."""
    qualifying = qualification()
    return [suite for suite in SUITES if suite not in qualifying]
