"""The packages of RKE2, with a real dnf."""

import shlex

import pytest

from orchestrator.cli.playbooks import built_in_playbooks
from orchestrator.maintenance.automation.playbooks.file import parse
from orchestrator.maintenance.nodes.updates.facts import select
from orchestrator.maintenance.nodes.updates.package_steps import read_updates
from tests.fakes.dnfhost import DnfHost
from tests.fakes.updating import Node

pytestmark = pytest.mark.lab_full
OWN = ("k3s-selinux", "rke2-common", "rke2-server")


def test_rke2_stays_unless_it_is_named_and_then_the_node_is_drained(tmp_path):
    """rancher/rke2#9305: `dnf update` upgraded Kubernetes."""
    host = DnfHost(tmp_path / "host")
    host.offer("1", dict.fromkeys(("curl", *OWN), ""))
    host.do(f"dnf install -y curl {' '.join(OWN)}")
    host.offer("2", dict.fromkeys(("curl", *OWN), ""))

    everything, named = (read_updates(Node(host), "n", select(packages)) for packages in ("all", "rke2-*"))

    assert ([update.name for update in everything.updates], everything.kept) == (["curl"], OWN)
    assert named.disruptive_packages == ("rke2-common", "rke2-server")


def test_playbook_downloads_the_next_minor_version_from_the_mirror_and_installs_it_offline(tmp_path):
    host = DnfHost(tmp_path / "host")
    for minor in ("1.36", "1.37"):
        host.offer(f"{minor}.2~rke2r1", {"rke2-common": "", "rke2-server": f"rke2-common = {minor}.2~rke2r1"})
        host.do(f"mkdir -p /srv/rke2 && mv /srv/lab /srv/rke2/{minor}")
    host.write("etc/yum.repos.d/lab.repo", "[lab]\nname=lab\nbaseurl=file:///srv/rke2/1.36\ngpgcheck=0\n")
    host.write("job/bin/systemctl", "#!/bin/sh\necho Id=rke2-server.service\n")
    # These packages contain no binary, so one of their files stands in for it.
    host.write("job/bin/rpm", '#!/bin/bash\nexec /usr/bin/rpm "${@/#\\/job\\/bin\\/rke2//etc/lab/rke2-common.conf}"\n')
    host.do("dnf install -y rke2-server && cd /job/bin && touch rke2 && chmod +x * && ln -s /usr/bin/dnf yum")

    def script(key, version="v1.37.2+rke2r1"):
        given = {"version": version, "backup": "false", "releases": "file:///nonexistent"}
        playbook, _ = parse(built_in_playbooks()["rke2-upgrade"].read_text(), given)
        variables = shlex.join(f"{name}={value}" for name, value in playbook.environment.items())
        return f"set -e; cd /job; export {variables}; PATH=/job/bin:$PATH\n{playbook.tasks[0].flags[key][0].text}"

    assert "1.37.9~rke2r1" in host.run(script("prepare", "v1.37.9+rke2r1")).stderr
    host.do(script("prepare"))
    assert "1.36.2" in host.do("rpm -q rke2-server")
    host.do("rm -r /srv/rke2")
    host.do(script("command"))
    host.do(script("command"))  # as after a failed restart

    assert host.do("rpm -q --qf '%{VERSION} ' rke2-common rke2-server").split() == ["1.37.2~rke2r1"] * 2
    assert "/srv/rke2/1.37\n" in host.do("cat /etc/yum.repos.d/lab.repo")
