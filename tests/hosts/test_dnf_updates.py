"""Packages of the RHEL family, updated by a real dnf 4 or 5 in a file system of its own."""

import pytest

from orchestrator.commands.upgrade.runtime.survey import read_runtime
from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import BadUsage, CommandFailed, Refused
from orchestrator.kube.versions import Version
from orchestrator.maintenance.nodes.updates.facts import select
from orchestrator.maintenance.nodes.updates.package_steps import FetchUpdates, InstallUpdates, read_updates
from tests.fakes.dnfhost import DnfHost
from tests.fakes.updating import Node, apply, chosen

pytestmark = pytest.mark.lab_full
NAMES = ("curl", "libcurl", "plain", "kernel", "containerd.io", "a-package-whose-name-is-too-long-for-its-column")


@pytest.fixture(scope="module", params=[4, 5], ids="dnf{}".format)
def old(request, tmp_path_factory):
    """A host with version 1 of all packages, to which version 2 is offered; that of curl fixes a hole."""
    host = DnfHost(tmp_path_factory.mktemp("dnf") / "host", major=request.param)
    host.offer("1", dict.fromkeys(NAMES, ""))
    host.do(f"dnf install -y {' '.join(NAMES)}")
    host.offer("2", {**dict.fromkeys(NAMES, ""), "curl": "libcurl >= 2", "plain": "new", "new": ""}, fixes="curl")
    return host


@pytest.fixture
def node(tmp_path, old):
    return Node(DnfHost(tmp_path / "host", like=old))


def changes(node, *selection):
    found = read_updates(node, "n", select(*selection))
    return {update.name: (update.old, update.new) for update in found.updates}


def test_all_updates_are_listed_with_their_effects_and_the_host_is_unchanged(node):
    found = read_updates(node, "n", select("all"))

    upgraded = {name: ("1-1", "2-1") for name in NAMES if name not in {"kernel", "containerd.io"}}
    assert {u.name: (u.old, u.new) for u in found.updates} == {**upgraded, "kernel": ("", "2-1"), "new": ("", "2-1")}
    assert all(update.size > 1000 for update in found.updates)
    assert [update.name for update in found.updates if update.security] == ["curl"]
    assert found.system == "Rocky Linux 9.6 (Blue Onyx)"
    assert (found.kept, found.packages_requiring_reboot, found.disruptive_packages) == (
        ("containerd.io",),
        ("kernel",),
        (),
    )
    assert node.machine.do("rpm -q kernel") == "kernel-1-1.noarch\n"


def test_security_and_names_and_exclusions_choose(node):
    curl = {"curl": ("1-1", "2-1"), "libcurl": ("1-1", "2-1")}

    assert changes(node, "security") == curl
    assert changes(node, "curl") == curl
    assert changes(node, "container*") == {"containerd.io": ("1-1", "2-1")}
    assert set(changes(node, "all", "kernel*,a-*,plain")) == set(curl)


def test_an_unknown_name_and_a_repository_that_does_not_answer_are_errors(node):
    with pytest.raises(BadUsage, match="crul"):
        changes(node, "crul")
    node.machine.do("rm -r /srv/lab")
    with pytest.raises(CommandFailed, match=r"package lists.*lab"):
        changes(node, "all")


def test_a_named_package_is_updated_though_its_repository_excludes_it(node):
    """As Kubernetes' documentation has it for kubelet, kubeadm and kubectl."""
    node.machine.do("echo exclude=plain >> /etc/yum.repos.d/lab.repo")
    updates = chosen(node, "plain")

    _, after, _ = apply(node, InstallUpdates(), updates)

    assert updates == ["plain=2-1", "new=2-1"]
    assert isinstance(after, Done)
    assert "plain" not in changes(node, "all")


def test_a_package_with_a_written_epoch_of_0_is_installed_when_it_is(node):
    """As perl's are."""
    node.machine.offer("3", {"plain": "/bin/sh\nEpoch: 0"})
    updates = chosen(node, "plain")
    apply(node, FetchUpdates(), updates)

    _, after, _ = apply(node, InstallUpdates(), updates)

    assert updates == ["plain=3-1"]
    assert isinstance(after, Done)


def test_security_is_refused_without_advisories(node):
    """As in CentOS Stream."""
    node.machine.do("createrepo_c /srv/lab")

    with pytest.raises(Refused, match="security"):
        changes(node, "security")


def test_unreachable_repository_is_an_error_despite_skip_if_unavailable(node):
    node.machine.do(
        "printf '[gone]\nname=gone\nbaseurl=file:///gone\nskip_if_unavailable=1\n' > /etc/yum.repos.d/gone.repo"
    )

    with pytest.raises(CommandFailed, match=r"package lists.*gone"):
        changes(node, "all")


#: What Amazon Linux has in addition to dnf.
RELEASES = """
import dnf

@dnf.plugin.register_command
class Check(dnf.cli.Command):
    aliases = ("check-release-update",)

    @staticmethod
    def set_argparser(parser):
        parser.add_argument("--latest-only", action="store_true")
        parser.add_argument("--version-only", action="store_true")

    def run(self):
        print("2023.12")
"""


@pytest.mark.parametrize("old", [4], indirect=True)
@pytest.mark.parametrize(("now", "told"), [("2023.6", "2023.12"), ("2023.12", "")])
def test_a_host_that_is_locked_to_an_older_release_reports_the_newer_one(node, now, told):
    node.machine.write("usr/lib/python3/dist-packages/dnf-plugins/releases.py", RELEASES)
    node.machine.write("etc/dnf/vars/releasever", f"{now}\n")

    assert read_updates(node, "n", select("all")).release == told


def test_packages_whose_scripts_restart_the_container_runtime_are_known(node):
    node.machine.offer("3", {"plain": ""}, script="systemctl try-restart containerd.service || :")
    updates = chosen(node, "plain")
    apply(node, FetchUpdates(), updates)
    apply(node, InstallUpdates(), updates)
    node.machine.offer("4", {"plain": "", "curl": ""})

    assert read_updates(node, "n", select("plain,curl")).disruptive_packages == ("plain",)


def test_what_needs_an_excluded_package_is_refused(node):
    with pytest.raises(Refused, match=r"dnf.*libcurl"):
        changes(node, "curl", "libcurl")


def test_what_was_shown_is_fetched_and_installed_and_changed_files_stay(node):
    updates = chosen(node, "all")
    node.machine.do("echo mine > /etc/lab/plain.conf")

    fetched = apply(node, FetchUpdates(), updates)
    still = node.machine.do("rpm -q plain")
    installed = apply(node, InstallUpdates(), updates)

    assert [type(decision) for decision in (*fetched[:2], *installed[:2])] == [Needed, Done, Needed, Done]
    assert still == "plain-1-1.noarch\n"
    now = node.machine.do("rpm -q --qf '%{NAME}-%{VERSION} ' plain new kernel")
    assert now.split() == ["plain-2", "new-2", "kernel-1", "kernel-2"]
    assert node.machine.do("cat /etc/lab/plain.conf") == "mine\n"


def test_a_version_that_was_replaced_is_reported(node):
    updates = chosen(node, "plain")
    node.machine.do("rm /srv/lab/noarch/plain-2-*; createrepo_c /srv/lab")

    with pytest.raises(CommandFailed, match=r"repository.*plain-2-1"):
        apply(node, FetchUpdates(), updates)


def test_an_installation_that_lost_power_is_finished(node):
    cut = "[ -e /srv/cut ] || { touch /srv/cut; kill -9 0; }"
    node.machine.offer("3", {"curl": "libcurl >= 3", "libcurl": "", "plain": ""}, script=cut)
    updates = chosen(node, "curl,plain")
    apply(node, FetchUpdates(), updates)

    with pytest.raises(CommandFailed):
        apply(node, InstallUpdates(), updates)
    left = node.machine.do("rpm -q libcurl")
    _, after, _ = apply(node, InstallUpdates(), updates)

    assert left.split() == ["libcurl-1-1.noarch", "libcurl-3-1.noarch"]
    assert isinstance(after, Done)
    now = node.machine.do("rpm -q --qf '%{NAME}-%{VERSION} ' curl libcurl plain kernel; dnf check")
    assert now.split() == ["curl-3", "libcurl-3", "plain-3", "kernel-1"]


def test_containerd_is_chosen_among_the_offered_versions_and_an_unsigned_one_is_not_run(node):
    node.machine.offer("2.0.0", {"containerd.io": ""})

    work = read_runtime(node, "n", Version(1, 5, 9), "containerd.io", Version(1, 26, 15))

    assert work.updates == ("containerd.io=2.0.0-1",)
    assert ["verified" in finding.text for finding in work.findings] == [True]
