"""The check before a drain, against real kubelets of two versions."""

import pytest

from lab import programs
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.commands.upgrade.services.facts import CHECK_FLAGS, parse_flag_check
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.kubeadm.components.crashes import COMPONENT_STATE, parse_failures
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from tests.fakes.kubeadmhost import NEW, NODE, OLD, KubeadmHost

ENV, CONFIG, DROP_IN = "/var/lib/kubelet/kubeadm-flags.env", "/var/lib/kubelet/config.yaml", "/etc/kubelet.d/9.conf"
HEADER = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
UNITS = "/usr/lib/systemd/system"
#: As in kubeadm's package, with a continued line and a drop-in directory.
PACKAGED_DROP_IN = f"""\
# Note: This dropin only works with kubeadm and kubelet v1.11+
[Service]
Environment="KUBELET_CONFIG_ARGS=--config={CONFIG} --config-dir=/etc/kubelet.d"
EnvironmentFile=-{ENV}
EnvironmentFile=-/etc/default/kubelet
ExecStart=
ExecStart=/usr/bin/kubelet $KUBELET_CONFIG_ARGS \\
  $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
"""
LOADED_UNIT = f"""\
Environment="CONFIG_ARGS=--config={CONFIG} --config-dir=/etc/kubelet.d"
EnvironmentFiles={ENV} (ignore_errors=yes)
ExecStart={{ path=/usr/bin/kubelet ; argv[]=/usr/bin/kubelet $CONFIG_ARGS $KUBELET_KUBEADM_ARGS ; ignore_errors=no }}
"""
SYSTEMCTL = """case $2 in
  *,*) cat /run/loaded ;;
  *) sed -n "s/^${2#*=}=//p" /run/loaded ;;
esac"""


@pytest.fixture
def host(tmp_path):
    """A node on which both kubelets are staged, with the configuration that the real kubeadm writes by default."""
    made = KubeadmHost(tmp_path)
    made.shares_processes = True
    made.install(NEW)
    for version in (OLD, NEW):
        staged = made.path(f"/usr/bin/.orchestrator/v{version}/kubelet")
        staged.parent.mkdir(parents=True)
        staged.symlink_to(programs.node(version).resolve() / "kubelet")
    made.write("/usr/bin/kubelet", "#!/bin/sh\necho Kubernetes v1.32.0\n", 0o755)
    made.program("systemctl", SYSTEMCTL)
    made.write("/run/loaded", LOADED_UNIT)
    made.write(f"{UNITS}/kubelet.service", "[Service]\nExecStart=/usr/bin/kubelet\n")
    made.write(f"{UNITS}/kubelet.service.d/10-kubeadm.conf", PACKAGED_DROP_IN)
    defaults = made.do("kubeadm config print init-defaults --component-configs KubeletConfiguration")
    made.write(CONFIG, defaults.rpartition("---\n")[2])
    made.write(DROP_IN, HEADER)
    made.do("mkdir -p $1 && openssl req -x509 -newkey ed25519 -config /dev/null -subj /CN=ca -nodes -keyout $1/ca.key "
            "-out $1/ca.crt", "/etc/kubernetes/pki")  # fmt: skip
    set_flags(made, "--node-ip=198.18.0.11")
    return made


def set_flags(host, flags):
    host.write(ENV, f'KUBELET_KUBEADM_ARGS="{flags}"\n')


def check(host, version=NEW):
    answer = host.ask(NODE, kubelet_check(FILES), minor(parse(version)), f"{version}-*", f"v{version}")
    return parse_flag_check(answer)


@pytest.mark.parametrize("version", [OLD, NEW])
def test_valid_settings_pass_and_the_host_stays_as_it_is(host, version):
    set_flags(host, "--lock-file=/var/lock/kubelet --exit-on-lock-contention --cert-dir=/var/lib/kubelet/pki")
    host.path("/var/lock").mkdir()
    before = host.tree()

    assert check(host, version) == ()
    assert host.tree() == before
    assert {call.split()[1] for call in host.calls("systemctl")} == {"show"}


def test_only_the_version_that_removed_flags_rejects_them(host):
    set_flags(host, "--register-schedulable=true --v=2 --cloud-config /etc/cloud.conf")

    old, new = check(host, OLD), check(host, NEW)

    assert old == ()
    assert [(each.message, each.file) for each in new] == [
        ("unknown flag: --register-schedulable", ENV),
        ("unknown flag: --cloud-config", ENV),
    ]


@pytest.mark.parametrize("version", [pytest.param(OLD, marks=pytest.mark.lab_full), NEW])
@pytest.mark.parametrize(
    ("file", "text", "quote", "names_file"),
    [
        (CONFIG, f"{HEADER}featureGates:\n  Gone: true\n", "unrecognized feature gate: Gone", True),
        (DROP_IN, f"{HEADER}featureGates:\n  Gone: true\n", "unrecognized feature gate: Gone", True),
        (CONFIG, f"{HEADER}maxPods: many\n", "KubeletConfiguration.maxPods", False),
        (DROP_IN, f"{HEADER}logging: {{format: json}}\nport: 99999\n", "port (--port) 99999 must be", False),
        (ENV, "KUBELET_KUBEADM_ARGS=--node-labels=node-role.kubernetes.io/a=b", "[node-role.kubernetes.io/a]", False),
    ],
    ids=["gate", "gate in a drop-in", "type", "value with JSON logs", "error of several lines"],
)
def test_rejection_quotes_the_kubelet(host, version, file, text, quote, names_file):
    host.write(file, text)

    [rejected] = check(host, version)

    assert rejected.kind != "unchecked"
    assert quote in rejected.message
    assert rejected.file == (file if names_file else "")


def test_unit_files_that_systemd_has_not_loaded_yet_are_checked(host):
    host.write("/run/loaded", f"{LOADED_UNIT}NeedDaemonReload=yes\n")
    host.write(f"{UNITS}/kubelet.service.d/20-site.conf", "[Service]\nEnvironment=KUBELET_EXTRA_ARGS=--overridden\n")
    extra = '[Service]\r\nEnvironment="KUBELET_EXTRA_ARGS=--eviction-hard=nodefs.available<5%% --network-plugin=cni"'
    host.write("/etc/systemd/system/kubelet.service.d/20-site.conf", extra)

    assert [each.message for each in check(host)] == ["unknown flag: --network-plugin"]


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("/etc/systemd/system/kubelet.service.d/20.conf", "[Service]\nExecStart=\nExecStart=/opt/start-kubelet.sh\n"),
        ("/etc/systemd/system/kubelet.service.d/20.conf", "[Service]\nEnvironmentFile=%E/kubelet\n"),
        (f"/usr/bin/.orchestrator/v{NEW}/kubelet", ""),
    ],
    ids=["wrapper", "specifier", "binary does not run"],
)
def test_check_that_cannot_run_says_so(host, file, text):
    host.write("/run/loaded", f"{LOADED_UNIT}NeedDaemonReload=yes\n")
    host.write(file, text)

    assert [each.kind for each in check(host)] == ["unchecked"]


def test_upgrade_of_services_gets_the_same_answer(host):
    set_flags(host, "--network-plugin=cni --fail-swap-on=false")
    binary = programs.node(NEW) / "kubelet"

    answer = host.ask(NODE, CHECK_FLAGS, "kubelet", "kubelet", "0", "/usr/bin/kubelet", stdin=binary)

    assert parse_flag_check(answer) == check(host) != ()


@pytest.mark.parametrize("version", [OLD, NEW])
def test_health_check_quotes_the_error_of_a_kubelet_that_crashes(host, version):
    kubelet = f"/usr/bin/.orchestrator/v{version}/kubelet --node-labels=node-role.kubernetes.io/a=b"
    host.write("/run/journal", host.run(f"{kubelet} 2>&1").stdout)
    host.program("journalctl", "cat /run/journal")
    host.write("/run/loaded", "ActiveState=activating\nSubState=auto-restart\nNRestarts=4\n")

    [failing] = [each for each in parse_failures(host.ask(NODE, COMPONENT_STATE)) if each.component == "kubelet"]

    assert failing.last_error.startswith("failed to validate kubelet flags: unknown 'kubernetes.io'")
