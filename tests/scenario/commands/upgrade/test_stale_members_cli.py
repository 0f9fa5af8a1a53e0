"""`upgrade` from 1.33 to 1.34, which takes etcd from 3.5 to 3.6."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.commands.upgrade.read_membership import MEMBERSHIP
from tests.fakes.application import SiteApps
from tests.fakes.services import section
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock

FORMER = {"ID": 0xDEAD, "name": "old", "peerURLs": ["https://old:2380"]}


@pytest.fixture
def site(tmp_path):
    cluster = FakeSite(FakeClock(), tmp_path / "site", planes=3, workers=1, version="1.33.4")
    for machine in cluster.machines.values():
        machine.offers = {"1.33": ("1.33.4",), "1.34": ("1.34.3",)}
    return cluster


@pytest.fixture
def upgrade(site, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words, "--to", "1.34"], make_app=SiteApps(site))
        output = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=output.out, err=output.err)

    return called


def etcd_findings(result):
    return [finding for finding in json.loads(result.out)["findings"] if finding["check"] == "EtcdVersion"]


@pytest.mark.parametrize("flags", [(), ("--accept", "EtcdVersion")])
def test_clean_cluster_has_no_finding(upgrade, flags):
    result = upgrade("plan", "-o", "json", *flags)

    assert (result.code, etcd_findings(result)) == (0, [])


def test_stale_member_on_one_node_blocks_the_plan_until_it_is_accepted(site, upgrade):
    site.machines["cp-2"].stale_members = [FORMER]

    refused, accepted = upgrade("plan", "-o", "json"), upgrade("plan", "--accept", "EtcdVersion")

    assert (refused.code, accepted.code) == (20, 0)
    assert [finding["where"] for finding in etcd_findings(refused)] == ["cp-2"]


@pytest.mark.parametrize("flags", [(), ("--trial",)])
def test_stale_member_blocks_an_upgrade_and_a_trial(site, upgrade, flags):
    site.machines["cp-3"].stale_members = [FORMER]

    result = upgrade("apply", "--yes", *flags)

    assert result.code == 20
    assert "EtcdVersion (cp-3)" in result.err
    assert "https://old:2380" in result.err


def test_member_that_cannot_be_read_blocks_the_plan(site, upgrade):
    site.machines["cp-1"].answers[MEMBERSHIP] = lambda: section("failed", text="cannot open member/snap/db")

    result = upgrade("plan", "-o", "json")

    assert result.code == 20
    assert [finding["detail"] for finding in etcd_findings(result)] == ["cp-1: cannot open member/snap/db"]
