"""The host scripts of an upgrade, with fake binaries that only record their arguments.

The lab tests them with the real binaries.
"""

import pytest

from orchestrator.commands.upgrade.steps import RUN_KUBEADM
from tests.fakes import apt_scripts
from tests.fakes.apt_scripts import (
    DOWNGRADE,
    INSTALL,
    INSTALL_AND_RESTART,
    INSTALL_KUBELET,
    NOT_FETCHED,
    host_with_fake_apt,
)
from tests.fakes.shellhost import TOO_LONG

WANTED = "kubelet=1.37.2-*"


@pytest.fixture
def host(tmp_path):
    return host_with_fake_apt(tmp_path)


def did(host, *programs):
    """Return the recorded calls without their options."""
    lines = [line.split() for line in host.calls(*programs)]
    return [" ".join(word for word in line if not word.startswith("-") and "::" not in word) for line in lines]


# ---- installing -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("held", "holds"), [("kubelet kubectl", ["apt-mark hold kubelet kubectl"]), ("", [])])
def test_packages_are_installed_from_their_sources_and_held_again(host, held, holds):
    assert host.run(INSTALL, held, "/etc/apt/a.list /etc/apt/b.list", WANTED).returncode == 0

    assert asked(host) == ["apt-get update", "apt-get update", f"apt-get install {WANTED}"]
    assert did(host, "apt-mark") == holds


def asked(host):
    """The calls of apt-get, except those that only ask what it would download."""
    lines = host.calls("apt-get")
    return [
        reported for line, reported in zip(lines, did(host, "apt-get"), strict=True) if " --print-uris " not in line
    ]


def test_downloaded_packages_install_without_the_repository(host):
    host.program("apt-get", "[ $1 != update ] || exit 100")

    assert host.run(INSTALL, "", "/etc/apt/a.list", WANTED).returncode == 0

    assert asked(host) == [f"apt-get install {WANTED}"]


def test_lists_that_do_not_know_the_version_are_read_again(host):
    host.program("apt-get", 'case "$*" in *" --print-uris "*) exit 100 ;; esac')

    assert host.run(INSTALL, "", "/etc/apt/a.list", WANTED).returncode == 0

    assert asked(host) == ["apt-get update", f"apt-get install {WANTED}"]


def test_pinned_dependencies_are_installed_explicitly(host):
    host.program("apt-get", 'case "$*" in *" --print-uris "*) exit 100 ;; esac')
    host.program("apt-cache", 'for v in 1.37.1 1.37.0; do echo "  cri-tools | $v-1.1 | http://a ./ Packages"; done')

    assert host.run(INSTALL, "", "/etc/apt/a.list", WANTED).returncode == 0

    assert asked(host)[-1] == f"apt-get install {WANTED} cri-tools=1.37.1-1.1"


def test_interrupted_dpkg_is_completed_first(host):
    host.program("dpkg", '[ "$1" != --audit ] || echo kubelet is only half configured')

    assert host.run(INSTALL, "", "/etc/apt/a.list", WANTED).returncode == 0

    assert host.calls()[1] == "dpkg --force-confold --configure -a"


@pytest.mark.parametrize("verb", ["update", "install"])
def test_holds_are_restored_after_a_failure(host, verb):
    host.program("apt-get", f'{NOT_FETCHED}[ "$1" != {verb} ] || exit 100')

    assert host.run(INSTALL_KUBELET, "kubelet", "/etc/apt/a.list", WANTED).returncode == 100

    assert did(host)[-1] == "apt-mark hold kubelet"
    assert did(host, "systemctl") == []


def test_holds_are_restored_after_a_timeout(host):
    host.program("apt-get", f"[ $1 != install ] || {{ {TOO_LONG}; }}")

    assert host.run(INSTALL, "kubelet", "/etc/apt/a.list", WANTED).returncode == 124

    assert did(host, "apt-mark") == ["apt-mark hold kubelet"]


@pytest.mark.parametrize("script", [INSTALL_KUBELET, INSTALL_AND_RESTART, DOWNGRADE])
def test_a_kubelet_is_restarted_when_its_package_is_there_and_held(host, script):
    assert host.run(script, "kubelet", "/etc/apt/a.list", WANTED).returncode == 0

    calls = did(host, "apt-mark", "systemctl")  # a downgrade also stops the kubelet, to set its checkpoints aside
    assert [*calls[:2], calls[-1]] == ["apt-mark hold kubelet", "systemctl daemon-reload", "systemctl restart kubelet"]


def test_an_older_kubeadm_is_installed_without_a_restart_of_the_kubelet(host):
    assert host.run(DOWNGRADE, "kubeadm", "/etc/apt/a.list", "kubeadm=1.36.3-*").returncode == 0

    assert " --allow-downgrades " in host.calls("apt-get")[-1]
    assert did(host, "systemctl") == []


@pytest.mark.parametrize("script", [INSTALL_KUBELET, INSTALL_AND_RESTART, DOWNGRADE])
def test_failed_kubelet_restart_is_reported(host, script):
    host.program("systemctl", '[ "$1" != restart ] || exit 5')

    assert host.run(script, "kubelet", "/etc/apt/a.list", WANTED).returncode == 5


# ---- separate from the host's own lists -------------------------------------------------------------------------

PREFETCH = (apt_scripts.PREFETCH, "1.37", "v1.37.2", "no", WANTED)
OFFERS = (apt_scripts.OFFERS.script, "1.37")


def updating(host, then):
    """Give the host an apt-get whose update does something."""
    host.program("apt-get", f'for word in "$@"; do [ "$word" != update ] || {{ {then}; }}; done')


def test_dependencies_are_downloaded_too(host):
    lines = (
        "'http://a/k.deb' kubelet_1.37.2-1.1_amd64.deb 9 X",
        "'http://a/c.deb' kubernetes-cni_1.9.0-1.1_amd64.deb 9 X",
    )
    said = "\n".join(f'echo "{line}"' for line in lines)
    host.program("apt-get", f'case "$*" in *" --print-uris "*) {said};; esac')

    host.run(*PREFETCH)

    assert did(host, "apt-get")[-1] == f"apt-get download {WANTED} kubernetes-cni=1.9.0-1.1"


def test_failed_download_is_reported_and_cleaned_up(host):
    updating(host, "exit 100")

    assert host.run(*PREFETCH).returncode == 100

    assert not any(host.path("/var/tmp").iterdir())
    assert did(host, "apt-mark") == []


@pytest.mark.parametrize("script", [PREFETCH, OFFERS])
def test_timeout_leaves_no_files(host, script):
    updating(host, TOO_LONG)

    assert host.run(*script).returncode == 124

    assert "apt-get update" in did(host, "apt-get")[0]
    assert not any(host.path("/var/tmp").iterdir())


# ---- kubeadm ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("closes", ["yes", "no"])
@pytest.mark.parametrize("rc", [0, 1])
def test_wrapper_returns_kubeadms_exit_code(host, rc, closes):
    host.program("kubeadm", f"exit {rc}")

    assert host.run(RUN_KUBEADM, closes, "kubeadm", "upgrade", "apply", "v1.37.2").returncode == rc

    assert did(host, "kubeadm") == ["kubeadm upgrade apply v1.37.2"]
