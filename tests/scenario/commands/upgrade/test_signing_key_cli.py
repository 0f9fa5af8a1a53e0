"""The signing key on the command line: what the plan says, and who decides about a new key."""

import base64
import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.facts.openpgp import parse_keys
from orchestrator.cluster.facts.packages import parse_available
from orchestrator.commands.upgrade.signing_key.command import find_renewals
from orchestrator.errors import Refused
from tests.fakes.application import SiteApps
from tests.fakes.openpgp import Signer, section
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock

KNOWN, NEW = Signer("Kubernetes"), Signer("New Kubernetes key")
NOW, DAY = FakeClock().wall(), 86400
KEYRING = "/etc/apt/keyrings/k.gpg"


@pytest.fixture
def apps(tmp_path):
    return SiteApps(FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=1))


@pytest.fixture
def run(apps, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words], make_app=apps)
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err)

    return called


def having(apps, copy, published, *, needed=False):
    """The hosts have this copy. If the published key is `needed`, apt refuses the repository without it."""
    for machine in apps.site.machines.values():
        machine.keys = section(f"key {KEYRING}", copy) + section("published", published)
        machine.needed_key = base64.b64encode(parse_keys(published)[0].packets).decode() if needed else ""


def told(said):
    return {(f["severity"], f["text"]) for f in json.loads(said.out)["findings"] if f["check"] == "RepositoryKey"}


def renewed(said):
    return [(step["wave"], step["node"]) for step in json.loads(said.out)["steps"] if step["action"] == "packages.key"]


@pytest.mark.parametrize(("days", "severity", "words"), [(400, "note", "expires"), (5, "warning", "5")])
def test_plan_reports_the_expiry_of_a_key_without_a_renewal(run, apps, days, severity, words):
    having(apps, KNOWN.key(NOW + days * DAY), KNOWN.key(NOW + DAY))

    said = run("plan", "-o", "json")

    assert [(found, words in text) for found, text in told(said)] == [(severity, True)]
    assert (said.code, renewed(said)) == (0, [])


@pytest.mark.parametrize("days", [5, -5])
def test_a_later_copy_is_the_first_step_on_each_host(run, apps, days):
    having(apps, KNOWN.key(NOW + days * DAY), KNOWN.key(NOW + 800 * DAY), needed=days < 0)

    said = run("plan", "-o", "json")

    assert [(severity, "renew" in text) for severity, text in told(said)] == [("note", True)]
    assert (said.code, renewed(said)) == (0, [(1, "cp-1"), (1, "node-1")])
    assert json.loads(said.out)["hops"][0]["to"] == "v1.37.2"


def test_revoked_key_is_reported_and_not_renewed(run, apps):
    having(apps, KNOWN.key(NOW + 400 * DAY), KNOWN.key(NOW + 800 * DAY, revoked=True))

    said = run("plan", "-o", "json")

    assert ("warning", True) in [(severity, KNOWN.fingerprint in text) for severity, text in told(said)]
    assert renewed(said) == []


def test_a_cluster_that_is_up_to_date_gets_the_later_copy_too(run, apps):
    having(apps, KNOWN.key(NOW + DAY), KNOWN.key())

    said = run("plan", "--to", "1.36.3", "-o", "json")

    assert renewed(said) == [(1, "cp-1"), (1, "node-1")]


def test_a_key_that_a_working_mirror_does_not_need_is_left_alone(run, apps):
    having(apps, KNOWN.key(), NEW.key())

    said = run("plan", "-o", "json")

    assert (said.code, told(said), renewed(said)) == (0, set(), [])


def test_yes_does_not_accept_an_unknown_key_and_its_fingerprint_does(run, apps):
    having(apps, KNOWN.key(), NEW.key(), needed=True)

    refused = run("apply", "--yes")
    looked = sum(machine.looks["preflight"] for machine in apps.site.machines.values())
    spaced = " ".join(NEW.fingerprint[at : at + 4].lower() for at in range(0, 40, 4))
    run("apply", "--yes", "--trust-key", spaced)

    assert (refused.code, looked, apps[0].plan) == (20, 0, None)
    assert KNOWN.fingerprint in refused.err
    assert f"--trust-key {NEW.fingerprint}" in refused.err
    assert [params.parsed.fingerprint for params in apps[1].params("packages.key")] == [NEW.fingerprint] * 2


def test_a_person_is_asked_once_for_all_hosts(apps):
    having(apps, KNOWN.key(), NEW.key(), needed=True)
    reader, asked = apps.site.reader(), []
    refusing = f"@@update 100\n E: NO_PUBKEY\n@@madison\n{apps.site.machines['cp-1'].keys}"
    packages = {name: {"1.37": parse_available(refusing)} for name in apps.site.machines}

    found = find_renewals(reader, packages, (), lambda text: not asked.append(text), NOW)
    with pytest.raises(Refused):
        find_renewals(reader, packages, (), lambda _: False, NOW)

    assert [KNOWN.fingerprint in text and NEW.fingerprint in text for text in asked] == [True]
    assert [len(own) for own in found.renewals.values()] == [1, 1]


def test_a_short_key_id_is_rejected(run):
    said = run("plan", "--trust-key", "234654DA9A296436")

    assert (said.code, "234654DA9A296436" in said.err) == (2, True)
