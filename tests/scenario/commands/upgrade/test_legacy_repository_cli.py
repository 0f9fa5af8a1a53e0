"""Hosts with the legacy package repository: what the plan says, and who decides about the new key."""

import base64
import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.facts.openpgp import parse_keys
from tests.fakes.application import SiteApps
from tests.fakes.openpgp import Signer, section
from tests.fakes.site import FakeSite
from tests.fakes.site_signing_keys import LEGACY_ENTRY
from tests.fakes.time import FakeClock

KEY = Signer("Kubernetes")
TRUST = ("--trust-key", KEY.fingerprint)


@pytest.fixture
def apps(tmp_path):
    """A cluster whose hosts only get packages with the new key."""
    site = FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=1)
    published = KEY.key()
    for machine in site.machines.values():
        [path] = [path for path in machine.files if path.endswith((".list", ".sources"))]
        machine.files[path] = LEGACY_ENTRY.encode()
        machine.keys = section("published", published)
        machine.needed_key = base64.b64encode(parse_keys(published)[0].packets).decode()
    return SiteApps(site)


@pytest.fixture
def run(apps, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words], make_app=apps)
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err)

    return called


def test_move_is_the_first_step_and_nothing_is_blocked_before_it(run):
    plan = run("plan", *TRUST, "-o", "json")
    screen = run("plan", *TRUST)
    preview = run("apply", *TRUST, "--dry-run")

    steps = json.loads(plan.out)["steps"]
    assert [(s["wave"], s["node"]) for s in steps if s["action"] == "packages.move"] == [(1, "cp-1"), (1, "node-1")]
    assert "move to pkgs.k8s.io" in screen.out.lower()
    assert (plan.code, preview.code) == (0, 3), preview.err  # 3: there is something to do


def test_no_package_is_unpacked_until_the_key_is_trusted(run, apps):
    refused = run("apply", "--yes")

    assert (refused.code, apps[0].plan) == (20, None)
    assert f"--trust-key {KEY.fingerprint}" in refused.err
    assert not any(machine.looks["preflight"] for machine in apps.site.machines.values())


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ((), "https://pkgs.k8s.io/core:/stable:"),
        (("--repository", "http://mirror.test:8080/k8s/"), "http://mirror.test:8080/k8s/core:/stable:"),
        (("--repository", "https://mirror.test/core/stable/v1.30/deb/"), "https://mirror.test/core/stable"),
    ],
)
def test_hosts_get_the_repository_of_their_current_version(run, apps, flags, expected):
    run("apply", "--yes", *TRUST, *flags)

    assert [params.url for params in apps[0].params("packages.move")] == [f"{expected}/v1.36"] * 2


def test_plan_warns_if_the_new_repository_cannot_serve_a_rollback(run, apps):
    apps.site.machines["node-1"].offers = {"1.37": ("1.37.2",)}

    findings = json.loads(run("plan", *TRUST, "-o", "json").out)["findings"]

    [warning] = [f for f in findings if (f["check"], f["severity"]) == ("LegacyRepository", "warning")]
    assert "rollback to v1.36.3" in warning["text"]


def test_unreachable_repository_is_an_error_that_suggests_a_mirror(run, apps):
    for machine in apps.site.machines.values():
        machine.keys = "@@failed\n E: Could not resolve 'pkgs.k8s.io'\n"

    said = run("plan")

    assert said.code == 20
    assert all(part in said.out for part in ("resolve", "--repository"))


@pytest.mark.parametrize("url", ["pkgs.k8s.io", "https://", "https://a.test/ b", "https://ann:secret@a.test"])
def test_invalid_repository_is_rejected(run, url):
    said = run("plan", "--repository", url)

    assert (said.code, "--repository" in said.err, "secret" in said.err) == (2, True, False)
