"""The main guides: their commands work, and their sample output is what a real cluster shows."""

import json

import pytest

from lab import images
from lab.installation import CHECKOUT
from lab.state import Shape
from tests.journeys import stages
from tests.journeys.journey import Setup
from tests.journeys.samples import missing_samples
from tests.lab.real import lab
from tests.lab.upgrading import NEW

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(1, 1))
GUIDES = ("backup", "certificates", "disaster-recovery", "drain", "os-upgrade", "upgrade")
PAGES = tuple(f"how-to/{guide}.md" for guide in GUIDES)
WORKER = "journey-worker"
DRAIN = f"orchestrator drain {WORKER} --ignore-daemonsets"
SNAPSHOT = "journey-control-plane:/opt/snapshot-pre-boot.db"


def look_around_and_drain_the_worker(journey):
    journey.site.real.kubectl("taint", "node", journey.site.plane, "node-role.kubernetes.io/control-plane-")
    journey.run("orchestrator status")
    journey.run("orchestrator etcd status")
    journey.run(f"orchestrator drain {WORKER}", codes=(20,))
    journey.run(f"{DRAIN} --dry-run", codes=(3,))
    journey.run(DRAIN)
    journey.run(f"orchestrator uncordon {WORKER}")


def protect_a_pod_without_a_controller(journey):
    kubectl = journey.site.real.kubectl
    overrides = json.dumps({"spec": {"nodeName": WORKER}})
    sleep = ("--command", "--", "/bin/busybox", "sleep", "3600")
    kubectl("run", "hr-app", f"--image={images.TEST_IMAGE}", f"--overrides={overrides}", *sleep)
    kubectl("wait", "pod/hr-app", "--for=condition=Ready", "--timeout=3m")

    journey.run(DRAIN, codes=(20,))
    journey.run(f"orchestrator cordon {WORKER} --reason 'hr-app must stay'")

    kubectl("delete", "pod", "hr-app", "--now")
    journey.run(f"orchestrator uncordon {WORKER}")


def upgrade_kubernetes(journey):
    journey.run("orchestrator upgrade plan --to 1.34")
    journey.run("orchestrator upgrade apply --to 1.34")

    stages.assert_version(journey, NEW)


def lose_the_application_and_restore_it(journey):
    journey.back_up(f"orchestrator etcd backup --to {SNAPSHOT}")
    journey.run("orchestrator resources export ./export")
    journey.expect_downtime()
    journey.site.real.kubectl("-n", "shop", "delete", "deployments,services", "--all")

    journey.restore(f"orchestrator etcd restore {SNAPSHOT}")
    journey.run("orchestrator etcd cleanup last")


def manage_backups(journey):
    stages.back_up_with_a_new_key(journey)
    journey.run("orchestrator etcd pin last --from ./backups --reason 'before the migration'")
    stages.back_up_with_a_new_key(journey)
    stages.back_up_with_a_new_key(journey, "--drill")

    journey.run("orchestrator etcd list --from ./backups")
    journey.run("orchestrator etcd prune --from ./backups --keep last=1 --dry-run")


def update_the_hosts(journey):
    for host in journey.hosts:
        lab("packages", host, "older")

    journey.run("orchestrator os-upgrade --all")

    for host in journey.hosts:
        stages.assert_updated(journey, host)


def list_and_renew_the_certificates(journey):
    journey.run("orchestrator certificates")
    stages.renew_the_certificates(journey)


def compare_the_pages_with_the_screens(journey):
    screens = [path.read_text() for path in journey.directory.glob("stages/*/screen-*.txt")]

    outdated = [
        f"{page}:\n{passage}"
        for page in PAGES
        for passage in missing_samples((CHECKOUT / "docs" / page).read_text(), screens)
    ]

    assert not outdated, "\n\n".join(outdated)


STAGES = (
    look_around_and_drain_the_worker,
    protect_a_pod_without_a_controller,
    upgrade_kubernetes,
    lose_the_application_and_restore_it,
    manage_backups,
    update_the_hosts,
    list_and_renew_the_certificates,
    compare_the_pages_with_the_screens,
)


def test_stage(travel, stage):
    travel(stage)
