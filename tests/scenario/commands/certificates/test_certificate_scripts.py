"""The scripts that read and replace certificates. `PkiOnHost` has to match them."""

import stat
from dataclasses import replace

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import parse_host_certificates
from orchestrator.maintenance.kubeadm.site.facts import paths_in
from orchestrator.maintenance.kubeadm.site.survey import read_pods
from orchestrator.shell import script
from tests.fakes.pki import CLIENT, KUBELET, PKI, Pair, encoded
from tests.fakes.shellhost import ShellHost
from tests.scenario.commands.certificates.checks import with_web

UNITS = """
case $* in
  *'*.service'*) printf 'Id=PROGRAM.service\\nExecStart={ path=/usr/bin/PROGRAM ;\\nActiveState=active\\n\\n' ;;
  *) echo 'ExecStart={ path=/usr/bin/PROGRAM ; argv[]=/usr/bin/PROGRAM FLAGS ; ignore_errors=no }' ;;
esac
"""


@pytest.fixture
def host(tmp_path):
    return ShellHost(tmp_path / "host")


def with_unit(host, program, flags=""):
    host.program("systemctl", UNITS.replace("PROGRAM", program).replace("FLAGS", flags))


def described(host):
    uses = [f"{pod.name}={path}" for pod in read_pods(host, "cp-1") for path in paths_in(pod)]
    return host.do(queries.CERTIFICATES.script, *uses)


def with_input(host, name, lines, *words):
    host.do(script(queries.__file__, name), *words, stdin="".join(f"{line}\n" for line in lines))


@pytest.mark.slow
def test_the_script_matches_the_fake_and_prints_no_key(host):
    fake = with_web(1).machines["cp-1"]
    for path, content in fake.files.items():
        host.write(path, content)
    with_unit(host, "kubelet", "--kubeconfig=/etc/kubernetes/kubelet.conf")

    answer = described(host)

    real, faked = (parse_host_certificates("cp-1", text) for text in (answer, fake.pki.describe()))
    assert set(real.files) == set(faked.files)
    assert replace(real, files=(), clock=0) == replace(faked, files=(), clock=0)
    assert "PRIVATE" not in answer


def test_the_files_of_a_service_are_found_through_its_settings_also_with_windows_line_ends(host):
    host.write("/etc/ssl/member.pem", Pair("etcd-1", Pair("etcd")).pem.decode().replace("\n", "\r\n"))
    host.write("/etc/etcd.yml", "client-transport-security:\r\n  cert-file: '/etc/ssl/member.pem'\r\n")
    with_unit(host, "etcd", "--config-file /etc/etcd.yml")

    [file] = parse_host_certificates("etcd-1", described(host)).files

    assert (file.path, file.first.name, file.used_by) == ("/etc/ssl/member.pem", "etcd-1", ("etcd",))


def test_a_file_that_is_listed_like_a_certificate_is_damaged_unless_it_has_a_public_key(host):
    host.write(f"{PKI}/service-accounts.crt", "-----BEGIN PUBLIC KEY-----\n")
    host.write(f"{PKI}/apiserver.crt")

    assert parse_host_certificates("cp-1", described(host)).damaged == (f"{PKI}/apiserver.crt",)


def test_the_certificates_of_k3s_are_found_in_its_directory(host):
    host.write("/var/lib/rancher/k3s/server/tls/client-admin.crt", Pair("admin", Pair("k3s")).pem.decode())
    with_unit(host, "k3s")

    found = parse_host_certificates("server-1", described(host))

    assert (found.rancher_distribution, [file.used_by for file in found.files]) == ("k3s", [("k3s",)])


def test_new_files_keep_modes_and_links_and_the_first_old_ones_are_kept(host):
    dated, key = host.write(f"{KUBELET}/kubelet-client-2026.pem", "old"), host.path(f"{PKI}/new.key")
    dated.chmod(0o640)
    host.path(CLIENT).symlink_to(dated.name)
    host.write(f"{PKI}/kubelet.crt", "self-signed")

    for content in (b"first", b"second"):
        lines = [
            f"600 {CLIENT} {encoded(content)}",
            f"600 {PKI}/new.key {encoded(content)}",
            f"remove {PKI}/kubelet.crt",
        ]
        with_input(host, "install_files.sh", lines, "plan")

    assert host.path(CLIENT).is_symlink()
    assert [(path.read_text(), stat.S_IMODE(path.stat().st_mode)) for path in (dated, key)] == [
        ("second", 0o640), ("second", 0o600)
    ]  # fmt: skip
    assert host.read(f"/etc/kubernetes/tmp/plan{KUBELET}/{dated.name}") == "old"
    assert list(key.parent.iterdir()) == [key]
    assert host.do(queries.PENDING.script) == "@@pending\n"


def test_a_stage_is_created_once_and_removed(host):
    host.write(f"{PKI}/ca-signer.crt")

    with_input(host, "create_stage.sh", [f"etcd.new {encoded(b'first')}", f"etcd.key {encoded(b'secret')}"], "trust")
    with_input(host, "create_stage.sh", [f"etcd.new {encoded(b'second')}"], "switch")
    answer = described(host)
    with_input(host, "remove_stage.sh", [])

    replacement = parse_host_certificates("cp-1", answer).replacement
    assert (replacement.pems, set(replacement.phase_starts)) == ({"etcd.new": "first\n"}, {"trust", "switch"})
    assert "secret" not in answer
    assert [path.name for path in host.path("/etc/kubernetes").rglob("*")] == ["pki"]


def test_a_linked_certificate_directory_is_reported_with_both_paths(host):
    fake = with_web(1, directory="/etc/kubernetes/ssl", link=PKI).machines["cp-1"]
    for path, content in fake.files.items():
        host.write(path, content)
    host.path(PKI).symlink_to("ssl")
    host.environment["ORCHESTRATOR_HOST_PKI"] = "/etc/kubernetes/ssl"
    with_unit(host, "kubelet", "--kubeconfig=/etc/kubernetes/kubelet.conf")

    real, faked = (parse_host_certificates("cp-1", text) for text in (described(host), fake.pki.describe()))

    assert set(real.files) == set(faked.files)
    assert replace(real, files=(), clock=0) == replace(faked, files=(), clock=0)


def test_missing_binaries_and_a_masked_kubelet_are_reported(host):
    host.program("systemctl", "echo masked")

    answer = sections(host.do(queries.HOST_CHECK.script, "sh", "kubeadm"))

    assert ([part.fields for part in answer["missing"]], answer.text("kubelet")) == ([("kubeadm",)], "masked")
