"""Recovery sets: parsing, adapting them to another node, and checking the machines for a rebuild."""

import io
import re
import subprocess
import tarfile

import pytest
import yaml

from orchestrator.cluster.facts import kubeadm
from orchestrator.commands.etcd.rebuild.facts import KubeletHeartbeat, machine_problems, parse_heartbeats, parse_machine
from orchestrator.errors import BackupError, FactUnreadable, Refused, SnapshotInvalid
from orchestrator.maintenance.backups import recovery_archive as sets
from orchestrator.maintenance.backups.recovery_set import (
    CONFIGMAPS,
    DEFAULT_PKI,
    ETCDCTL_PATH,
    ETCDUTL_PATH,
    MANIFESTS,
    PER_NODE_CERTIFICATES,
    SHARED_PKI_FILES,
    NewMember,
    encryption_config_path,
    file_for_node,
    init_configuration,
    kms_socket_script,
    parse_set,
    provider_id_for,
    referenced_files,
)
from tests.fakes.recoverysets import CONFIGURATION, ETCD, FLAGS, RUNTIME, SERVER, answer, archive, texts
from tests.fakes.static_pods import static_pod

ONE, TWO = (NewMember(f"cp-{n}", f"https://198.18.0.1{n}:2380", f"198.18.0.1{n}") for n in (1, 2))
NODE = {"name": "cp-1", "address": "198.18.0.11"}


def known(**changes):
    found = texts(**changes)
    return parse_set(found, found.keys())


# ---- parsing a set ----------------------------------------------------------------------------------------------


def test_set_describes_its_node():
    found = known()

    assert (found.node, found.address, found.etcd_data_dir, found.port) == (
        "cp-1",
        "198.18.0.11",
        "/var/lib/etcd",
        "6443",
    )
    assert (found.configuration, found.api_version) == (CONFIGURATION, "kubeadm.k8s.io/v1beta4")
    assert (found.cri_socket, found.provider_id) == ("unix:///run/containerd/containerd.sock", "kind://docker/x/cp-1")
    assert not found.hostname_override


def test_unspecified_settings_are_empty():
    found = known(config=None, kubeadm_flags=None, kube_apiserver=SERVER.format(**NODE).replace("secure-port", "x"))

    assert (found.cri_socket, found.provider_id, found.port) == ("", "", "6443")


@pytest.mark.parametrize(
    "path",
    [
        f"{MANIFESTS}/etcd.yaml",
        f"{MANIFESTS}/kube-apiserver.yaml",
        f"{MANIFESTS}/kube-scheduler.yaml",
        *SHARED_PKI_FILES,
        CONFIGMAPS,
        "/etc/kubernetes/enc/config.yaml",  # without it no Secret can be read
    ],
)
def test_set_without_an_irreplaceable_file_is_refused(path):
    found = texts()
    del found[path]

    with pytest.raises(Refused, match=f"{path}"):
        parse_set(found, found.keys())


@pytest.mark.parametrize("more", ["    - --wal-dir=/wal\n", "    - x\n  securityContext: {runAsUser: 100}\n"])
def test_an_etcd_that_is_set_up_in_another_way_is_refused(more):
    with pytest.raises(Refused, match="WAL directory"):
        known(etcd=ETCD.format(**NODE).replace("    - etcd\n", f"    - etcd\n{more}"))


@pytest.mark.parametrize("text", ["{", "items: []", "items: [{data: {ClusterConfiguration: '{'}}]", "a"])
def test_a_set_without_the_configuration_of_kubeadm_is_unreadable(text):
    with pytest.raises(FactUnreadable, match="ClusterConfiguration"):
        known(configmaps=text)


def test_certificates_elsewhere_are_refused():
    configuration = CONFIGURATION + "certificatesDir: /elsewhere\n"

    with pytest.raises(Refused, match="/elsewhere"):
        known(configmaps=yaml.safe_dump({"items": [{"data": {"ClusterConfiguration": configuration}}]}))


@pytest.mark.parametrize("text", ["spec: {}", "spec: {volumes: []}", "{"])
def test_an_etcd_without_a_directory_is_unreadable(text):
    with pytest.raises(FactUnreadable, match="data directory"):
        known(etcd=f"{text}\n# - image: x\n# - --name=cp-1\n".replace("# ", "" if text == "{" else "# "))


# ---- at backup time --------------------------------------------------------------------------------------------


def gathered(without=(), **changes):
    return sets.check_collected(
        io.BytesIO(archive({p: t for p, t in texts(**changes).items() if p not in without})), "cp-1"
    )


def test_complete_set_has_no_warnings():
    assert gathered() == ()


KEYS = [path for path in SHARED_PKI_FILES if path.endswith("ca.key")]


@pytest.mark.parametrize(
    "path", [*(p for p in SHARED_PKI_FILES if p not in KEYS), CONFIGMAPS, "/etc/kubernetes/enc/config.yaml"]
)
def test_missing_files_are_reported_at_backup_time(path):
    with pytest.raises(BackupError, match=path) as caught:
        gathered([path])

    assert "on cp-1" in caught.value.remedy


MOUNTED = """\
spec:
  containers:
  - command:
    - kube-apiserver
    - --encryption-provider-config=/etc/kubernetes/enc/config.yaml
    - "--audit-policy-file=/srv/policy/audit.yaml"
    - --tls-cert-file=/etc/kubernetes/pki/apiserver.crt
    - --token-auth-file=/tokens
    - --audit-webhook-config-file=/srv/policyholder.yaml
    - --cert-dir=/certs
    - --etcd-servers=https://127.0.0.1:2379
    image: registry.k8s.io/kube-apiserver:v1.36.3
    volumeMounts:
    - {mountPath: /etc/kubernetes, name: all}
    - {mountPath: /etc/kubernetes/pki, name: pki}
    - {mountPath: /srv/policy/, name: policies, subPath: v1}
    - {mountPath: /tokens, name: tokens}
    - {mountPath: /certs, name: scratch}
  volumes:
  - {name: pki, hostPath: {path: /etc/kubernetes/pki}}
  - {name: all, hostPath: {path: /opt/cluster/}}
  - {name: policies, hostPath: {path: /opt/policies}}
  - {name: tokens, hostPath: {path: /root/tokens.csv, type: File}}
  - {name: scratch, emptyDir: {}}
"""


def test_api_server_files_have_their_host_paths():
    assert referenced_files(MOUNTED) == (
        ("encryption-provider-config", "/opt/cluster/enc/config.yaml"),
        ("audit-policy-file", "/opt/policies/v1/audit.yaml"),
        ("tls-cert-file", "/etc/kubernetes/pki/apiserver.crt"),
        ("token-auth-file", "/root/tokens.csv"),
        ("audit-webhook-config-file", "/srv/policyholder.yaml"),
        ("cert-dir", "/certs"),
    )


@pytest.mark.parametrize(("text", "path"), [(MOUNTED, "/opt/cluster/enc/config.yaml"), ("spec: {}", ""), ("", "")])
def test_encryption_keys_have_their_host_path(text, path):
    assert encryption_config_path(text) == path


@pytest.mark.parametrize(
    ("endpoint", "there"),
    [
        ("unix:///etc/kubernetes/enc/kms.sock", "unix:///opt/cluster/enc/kms.sock"),
        ("unix:///etc/kubernetes/pki/kms.sock", "unix:///etc/kubernetes/pki/kms.sock"),
        ("unix:////srv/policy/kms.sock", "unix:///opt/policies/v1/kms.sock"),
        ("unix:///tokens", "unix:///root/tokens.csv"),
        ("unix:///tokens.sock", "unix:///tokens.sock"),
        ("unix:///@abstract", "unix:///@abstract"),
    ],
)
def test_kms_sockets_are_translated_to_host_paths(endpoint, there):
    for form in ("a: {0}\nb: {0}\n", 'a: "{0}"\n', "[{{'a': '{0}'}}, {{a: {0}}}]\n"):
        argv = ["sed", "-e", kms_socket_script(MOUNTED)]
        done = subprocess.run(argv, input=form.format(endpoint), capture_output=True, text=True, check=True)
        assert done.stdout == form.format(there)


def test_translated_path_is_not_translated_again():
    mounts = "[{mountPath: /in/keys, name: a}, {mountPath: /opt, name: b}]"
    volumes = "[{name: a, hostPath: {path: /opt/keys}}, {name: b, hostPath: {path: /srv/opt}}]"
    text = f"spec: {{containers: [{{command: [kube-apiserver], volumeMounts: {mounts}}}], volumes: {volumes}}}"
    argv = ["sed", "-e", kms_socket_script(text)]

    done = subprocess.run(argv, input="unix:///in/keys/s\n", capture_output=True, text=True, check=True)

    assert done.stdout == "unix:///opt/keys/s\n"


def test_without_mounts_paths_are_host_paths():
    command = static_pod("kube-apiserver", "--token-auth-file=/a/b")

    assert referenced_files(command) == (("token-auth-file", "/a/b"),)


def test_missing_file_is_reported_with_its_host_path():
    with pytest.raises(BackupError) as caught:
        gathered(kube_apiserver=MOUNTED)

    missing = "/opt/cluster/enc/config.yaml, /opt/policies/v1/audit.yaml, /root/tokens.csv, /srv/policyholder.yaml"
    assert missing in str(caught.value)


@pytest.mark.parametrize("path", KEYS)
def test_external_ca_key_is_only_a_warning(path):
    [said] = gathered([path])

    assert path in said


ETCDS = (f"{MANIFESTS}/etcd.yaml", f"{DEFAULT_PKI}/etcd/ca.crt", f"{DEFAULT_PKI}/etcd/ca.key")


def test_etcd_service_needs_a_manual_rebuild():
    [said] = gathered(ETCDS)

    assert ", ".join(ETCDS) in said


def test_etcd_service_needs_no_binaries_in_the_set():
    [said] = gathered([*ETCDS, ETCDUTL_PATH])

    assert ETCDUTL_PATH not in said


def test_set_without_a_restore_tool_is_a_warning():
    [warning] = gathered([ETCDUTL_PATH])

    assert "etcdutl" in warning


@pytest.mark.parametrize(("tag", "tool"), [("3.5.21-0", ETCDCTL_PATH), ("3.6.4-0", ""), ("latest", "")])
def test_set_with_only_etcdctl_can_restore_up_to_etcd_3_5(tag, tool):
    files = texts(etcd=ETCD.format(**NODE).replace("3.6.8-0", tag)) | {ETCDCTL_PATH: "etcdctl"}
    del files[ETCDUTL_PATH]
    recovery = sets.read(io.BytesIO(archive(files)), "set")
    member = NewMember("cp-1", "https://198.18.0.11:2380", "198.18.0.11")

    packed = sets.pack_for_node(recovery, member, [member], "/aside")

    assert recovery.info.restore_tool == tool
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        assert (ETCDUTL_PATH in tar.getnames()) is bool(tool)


def test_static_pod_etcd_needs_its_certificates():
    with pytest.raises(BackupError, match=f"{DEFAULT_PKI}/etcd/ca.crt"):
        gathered(ETCDS[1:])


def test_unusual_etcd_setup_needs_a_manual_rebuild():
    [said] = gathered(etcd=ETCD.format(**NODE).replace("    - etcd\n", "    - etcd\n    - --wal-dir=/wal\n"))

    assert "WAL" in said


@pytest.mark.parametrize("changes", [{"configmaps": ""}, {"etcd": "# - image: x\n- image: x\n- --name=cp-1\n"}])
def test_unparsable_set_names_the_host_to_fix(changes):
    with pytest.raises(FactUnreadable) as caught:
        gathered(**changes)

    assert "on cp-1" in caught.value.remedy


def test_optional_files_are_warnings():
    flags = 'KUBELET_KUBEADM_ARGS="--node-ip=198.18.0.11,fd00::1"\n'

    first, second = gathered(["/var/lib/kubelet/config.yaml"], kubeadm_flags=flags)

    assert "/var/lib/kubelet/config.yaml" in first
    assert "addresses" in second


def test_invalid_archive_is_reported_with_its_host():
    with pytest.raises(SnapshotInvalid, match="cp-1"):
        sets.check_collected(io.BytesIO(b"x" * 700), "cp-1")


# ---- adapted to a node ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("path", [p for p in texts() if p.startswith((MANIFESTS, "/var/lib/kubelet"))])
def test_files_are_unchanged_for_the_original_node(path):
    assert file_for_node(path, texts()[path], known(), ONE, [ONE]) == texts()[path]


def test_another_node_has_its_own_name_and_addresses_in_its_manifests():
    here, found = known(), texts()
    etcd = file_for_node(f"{MANIFESTS}/etcd.yaml", found[f"{MANIFESTS}/etcd.yaml"], here, TWO, [ONE, TWO])
    server = file_for_node(
        f"{MANIFESTS}/kube-apiserver.yaml", found[f"{MANIFESTS}/kube-apiserver.yaml"], here, TWO, [TWO]
    )

    everyone = "--initial-cluster=cp-1=https://198.18.0.11:2380,cp-2=https://198.18.0.12:2380"
    alone = "--initial-cluster=cp-2=https://198.18.0.12:2380"
    assert everyone in etcd
    assert etcd.replace(everyone, alone) == ETCD.format(name="cp-2", address="198.18.0.12")
    assert server == SERVER.format(name="cp-2", address="198.18.0.12")


def test_the_kubelet_of_another_node_has_its_own_name_and_address():
    path = "/var/lib/kubelet/kubeadm-flags.env"

    assert file_for_node(path, FLAGS.format(**NODE), known(), TWO, [TWO]) == FLAGS.format(
        name="cp-2", address="198.18.0.12"
    )


@pytest.mark.parametrize("text", ["a: 198.18.0.110", "a: 1198.18.0.11", "a: 198.18.0.11.9", "--x=cp-1", "--name=cp-10"])
def test_similar_addresses_and_names_are_not_replaced(text):
    assert file_for_node("/x", text, known(), TWO, [TWO]) == text


def test_ipv6_addresses_are_replaced_as_a_whole():
    found = texts(address="fd00::1")
    here = parse_set(found, found.keys())
    two = NewMember("cp-2", "https://[fd00::2]:2380", "fd00::2")

    assert (
        file_for_node("/x", "[fd00::1]:6443 fd00::1 fd00::1:5", here, two, [two]) == "[fd00::2]:6443 fd00::2 fd00::1:5"
    )


def test_a_second_address_of_another_node_is_not_known():
    with pytest.raises(Refused, match="addresses"):
        file_for_node("/x", '"--node-ip=198.18.0.11,fd00::1"', known(), TWO, [TWO])


def test_provider_id_is_derived_only_if_it_contains_the_node_name():
    assert provider_id_for(known(), "cp-1") == "kind://docker/x/cp-1"
    assert provider_id_for(known(), "cp-2") == "kind://docker/x/cp-2"
    assert provider_id_for(known(kubeadm_flags="--provider-id=aws:///i-1"), "cp-2") == ""
    assert provider_id_for(known(kubeadm_flags="--provider-id=aws:///i-1"), "cp-1") == "aws:///i-1"


def test_init_configuration_describes_the_new_node():
    first, second = yaml.safe_load_all(init_configuration(known(), TWO))

    assert first == {
        "apiVersion": "kubeadm.k8s.io/v1beta4",
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": "198.18.0.12", "bindPort": 6443},
        "nodeRegistration": {"name": "cp-2", "criSocket": "unix:///run/containerd/containerd.sock"},
    }
    assert second == yaml.safe_load(CONFIGURATION)
    assert "criSocket" not in init_configuration(known(config=None), TWO)


# ---- archives ---------------------------------------------------------------------------------------------------


def opened(**changes):
    return sets.read(io.BytesIO(archive(texts(**changes), links=["etc/kubernetes/pki/link"])), "x.recovery.tar")


def contents(packed):
    with tarfile.open(fileobj=io.BytesIO(packed)) as tar:
        return {e.name: (tar.extractfile(e).read().decode(), e.mode, e.uid, e.gid, e.mtime) for e in tar}


def test_a_set_is_read_with_owners_modes_and_times_and_no_links():
    found = opened()

    assert found.files[f"{DEFAULT_PKI}/ca.key"] == sets.ArchivedFile(
        f"{DEFAULT_PKI}/ca.key\n".encode(), 0o640, 3, 4, 1000
    )
    assert found.info == known()
    assert not any("link" in name for name in found.files)


def test_each_node_gets_shared_files_but_no_per_node_files():
    found = contents(sets.pack_for_node(opened(), TWO, [ONE, TWO], "/aside"))

    assert set(found) == {
        *(f"host{path}" for path in SHARED_PKI_FILES),
        *(f"host/aside/{name}.yaml" for name in kubeadm.STATIC_PODS),
        "host/etc/kubernetes/enc/config.yaml",
        "host/var/lib/kubelet/config.yaml",
        "host/var/lib/kubelet/kubeadm-flags.env",
        ETCDUTL_PATH,
        sets.CONFIGURATION,
    }
    assert not {f"host{path}" for path in PER_NODE_CERTIFICATES} & set(found)
    assert found[f"host{DEFAULT_PKI}/sa.key"] == (f"{DEFAULT_PKI}/sa.key\n", 0o640, 3, 4, 1000)
    assert found["host/aside/kube-apiserver.yaml"] == (
        SERVER.format(name="cp-2", address="198.18.0.12"),
        0o640,
        3,
        4,
        1000,
    )
    assert found["host/var/lib/kubelet/config.yaml"][0] == RUNTIME
    assert found[ETCDUTL_PATH][1:4] == (0o700, 0, 0)
    assert found[sets.CONFIGURATION][1:4] == (0o600, 0, 0)


@pytest.mark.parametrize(
    ("name", "text", "directory"),
    [
        ("kube-vip.yaml", "metadata: {name: kube-vip}", MANIFESTS),
        (".kubelet-keep", "", MANIFESTS),
        ("etcd.yaml.bak", "metadata: {name: etcd}", "/aside"),
    ],
)
def test_only_kubeadms_static_pods_wait_for_the_restored_data(name, text, directory):
    recovery = sets.read(io.BytesIO(archive(texts() | {f"{MANIFESTS}/{name}": text})), "set")

    packed = contents(sets.pack_for_node(recovery, TWO, [ONE, TWO], "/aside"))

    assert [path for path in packed if path.endswith(name)] == [f"host{directory}/{name}"]


@pytest.mark.parametrize("content", [b"not a tar" * 100, archive(texts())[:3000]])
def test_non_archive_is_refused(content):
    with pytest.raises((SnapshotInvalid, Refused)):
        sets.read(io.BytesIO(content), "x")


def test_set_with_parent_paths_is_refused():
    with pytest.raises(SnapshotInvalid, match=r"\.\."):
        sets.read(io.BytesIO(archive({**texts(), "/etc/../root/x": "y"})), "x")


# ---- machines ---------------------------------------------------------------------------------------------------


def test_matching_fresh_machine_has_no_problems():
    host = parse_machine("cp-1", answer())

    assert machine_problems(host, known(), ONE, "3.6.0") == ()
    assert machine_problems(parse_machine("cp-1", answer(name="CP-1.example.org")), known(), ONE, "") == ()
    assert not any(
        (
            host.claimed,
            host.has_recovery_set,
            host.has_snapshot,
            host.files_installed,
            host.has_member_dir,
            host.finished,
            host.kubelet_runs,
        )
    )


def test_progress_of_a_rebuild_is_detected():
    heads = ("own", "placed", "set", "snapshot", "member", "ended", "process etcd 7", "process etcd 8")
    host = parse_machine(
        "cp-1", answer(heads=heads, service="active", manifests="./etcd.yaml", aside="./b.yaml\n./a.yaml")
    )

    assert all(
        (
            host.claimed,
            host.has_recovery_set,
            host.has_snapshot,
            host.files_installed,
            host.has_member_dir,
            host.finished,
            host.kubelet_runs,
        )
    )
    assert (host.processes, host.manifests, host.staged_manifests) == (("etcd",), ("etcd",), ("a", "b"))


@pytest.mark.parametrize(
    ("changes", "why"),
    [
        ({"heads": ["occupied /etc/kubernetes/kubelet.conf"]}, "/etc/kubernetes/kubelet.conf"),
        ({"heads": ["process etcd 7"]}, "etcd"),
        ({"others": "rebuild-9"}, "rebuild-9"),
        ({"address": "198.18.0.9"}, "198.18.0.11"),
        ({"name": "cp-2"}, "cp-2"),
        ({"kubeadm": "v1.37.2"}, "kubeadm .*v1.37.2"),
        ({"kubeadm": ""}, "kubeadm .*installed"),
        ({"kubelet": "Kubernetes v1.37.0"}, "kubelet .*v1.37.0"),
        ({"kubelet": ""}, "kubelet .*installed"),
        ({"kubectl": ""}, "kubectl"),
        ({"runtime": "inactive\nfailed"}, "CRI-O"),
    ],
)
def test_unsuitable_machine_is_reported(changes, why):
    [problem] = machine_problems(parse_machine("cp-1", answer(**changes)), known(), ONE, "3.6.0")

    assert re.search(why, problem)


def test_hostname_override_allows_any_host_name():
    here = known(kubeadm_flags="--hostname-override=cp-1")

    assert machine_problems(parse_machine("cp-1", answer(name="other")), here, ONE, "3.6.0") == ()


def test_etcd_older_than_the_data_is_refused():
    why = machine_problems(parse_machine("cp-1", answer()), known(), ONE, "3.7.0")

    assert re.search("v3.6.8-0.*3.7.0", *why)


def test_default_storage_version_is_reported():
    recovery_set = known(etcd=ETCD.format(**NODE).replace("3.6.8", "3.4.13"))

    [problem] = machine_problems(parse_machine("cp-1", answer()), recovery_set, ONE, "")

    assert problem.endswith("storage version 3.5.0")


def test_image_without_a_version_is_refused():
    here = known(kube_apiserver=SERVER.format(**NODE).replace("v1.36.3", "latest"))

    [why] = machine_problems(parse_machine("cp-1", answer()), here, ONE, "3.6.0")
    assert "latest" in why


def test_truncated_output_is_an_error():
    with pytest.raises(FactUnreadable, match="cp-1"):
        parse_machine("cp-1", "@@name\n cp-1\n")


def test_kubelet_heartbeats_come_from_leases():
    said = (
        "@@node a True\n fine\n@@node b False\n no network\n@@node c\n\n@@lease a 3\n@@lease b 90\n@@lease c\n@@end\n"
    )

    assert parse_heartbeats(said) == (
        KubeletHeartbeat("a", 3, ready=True, why="fine"),
        KubeletHeartbeat("b", 90, ready=False, why="no network"),
        KubeletHeartbeat("c", None, ready=False, why=""),
    )
    assert parse_heartbeats("") is None


def test_cluster_without_nodes_has_no_heartbeats():
    assert parse_heartbeats("@@node  \n \n@@end\n") == ()
