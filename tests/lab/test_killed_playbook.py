"""A maintenance on real nodes: killed in each of its steps, and resumed."""

from pathlib import Path

import pytest

from lab.state import Shape
from tests.lab.real import until
from tests.lab.upgrading import NEW, RETRY_TIMEOUT_S, as_wanted, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
#: A word of the command that is killed, and what it says then.
KILLS = (("backup", ""), ("upgrade", "kubeadm upgrade"), ("backup", ""))


def commands(pid):
    """The commands that a playbook runs now: process -> words. Those of its check before the first step do not count.

    Source: proc(5), `children`: of the first thread, which starts them.
    """
    listed = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    found = {int(child): Path(f"/proc/{child}/cmdline").read_text() for child in listed}
    return {child: words for child, words in found.items() if "--dry-run" not in words}


def test_maintenance_killed_in_each_step_reaches_the_new_version(tmp_path):
    """The steps of the package's playbook."""
    backup = {"etcd backup": {"to": [str(tmp_path / "backups")], "drill": "true"}}
    upgrade = {"upgrade apply": {"to": NEW}}
    playbook = tmp_path / "maintenance.yaml"
    playbook.write_text(f"steps: {[backup, upgrade, backup]}")
    with own_cluster("play", tmp_path, shape=Shape(1, 1)) as site:
        site.command.extra["ORCHESTRATOR_SSH"] = "true"
        words = ("play", str(playbook), "--yes")
        for word, told in KILLS:
            playing = site.command.start(*words)

            def under_way(playing=playing, word=word, told=told):
                assert playing.poll() is None, site.command.stderr
                return any(word in each for each in commands(playing.pid).values()) and told in site.command.stderr

            until(f"the {word}", under_way, RETRY_TIMEOUT_S)
            playing.kill()  # its command ends with it
            playing.wait()
            words = ("resume", "last")
        site.command("resume", "last", timeout_s=RETRY_TIMEOUT_S)

        assert {node: site.host(node) for node in site.nodes} == dict.fromkeys(site.nodes, as_wanted())
    assert len(list((tmp_path / "backups").glob("*.json"))) >= 2
