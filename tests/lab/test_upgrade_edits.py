"""`--keep-edits` without a trial, and with one control plane node. The journey `year-upgrade` covers trials."""

import pytest

from lab.state import Shape
from tests.journeys import customized
from tests.lab.upgrading import APPLY, NEW, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def test_manual_edits_are_in_effect_after_an_upgrade(tmp_path):
    with own_cluster("edits", tmp_path, shape=Shape(1, 1)) as site:
        customized.customize(site)
        site.real.kubectl("create", "secret", "generic", "before", "--from-literal=value=kept")

        site.command(*APPLY, "--keep-edits", timeout_s=1800)

        assert set(site.kubelets().values()) == {(f"v{NEW}", False)}
        assert list(customized.lost_settings(site, site.planes)) == []
        assert site.real.read("secret/before")["data"] == {"value": "a2VwdA=="}
        site.real.kubectl("create", "secret", "generic", "after-the-upgrade")
        assert site.access.ssh(site.plane, "grep after-the-upgrade /var/log/kubernetes/audit.log")
