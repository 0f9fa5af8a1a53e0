"""A manifest means the same however it is written."""

from pathlib import Path
from random import Random

import pytest
import yaml

from orchestrator.cluster.facts.host_manifests import MOVED_PREFIX, HostManifests, parse_host_manifests
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.manifest import Manifest, parse_manifests
from orchestrator.cluster.facts.sections import sections
from tests.fakes.matrix import examples
from tests.fakes.services import section
from tests.fakes.static_pods import restyled, static_pod

#: As kubeadm wrote them on a real node.
REAL = parse_manifests(
    sections((Path(__file__).parents[2] / "facts/hosts/examine.dev-control-plane.txt").read_text())["manifest"]
)
PODS = "/etc/kubernetes/manifests"


def facts_of(manifest):
    return {
        "pod": (manifest.pod_name, manifest.namespace, manifest.labels),
        "image": (manifest.image, manifest.version),
        "flags": manifest.flags,
        "mounts": manifest.mounts,
        "data": manifest.data_dir,
        "for scripts": HostManifests(active=(manifest,)).script_values(),
    }


def test_kubeadms_manifests_are_understood():
    assert REAL["etcd"].data_dir == "/var/lib/etcd"
    assert REAL["etcd"].host_path("/etc/kubernetes/pki/etcd/ca.crt") == "/etc/kubernetes/pki/etcd/ca.crt"
    assert REAL["kube-apiserver"].flag("secure-port") == "6443"
    assert all(REAL[name].version and REAL[name].pod_name == name for name in STATIC_PODS)


@pytest.mark.parametrize("seed", range(examples(40)))
def test_style_changes_no_fact(seed):
    for original in REAL.values():
        text = restyled(original.text, Random(seed))
        # The way that a host prints it.
        (printed,) = parse_host_manifests(section("pod", original.path, text=text)).active

        assert facts_of(printed) == facts_of(original), text


@pytest.mark.parametrize("seed", range(examples(40)))
def test_new_data_directory_changes_nothing_else_in_any_style(seed):
    original = REAL["etcd"]
    expected = Manifest(original.path, original.text.replace("/var/lib/etcd", "/ssd/new"))

    changed = Manifest(original.path, restyled(original.text, Random(seed))).with_data_dir("/ssd/new")

    assert facts_of(changed) == facts_of(expected)
    assert changed.with_data_dir("/ssd/new") == changed


def test_new_data_directory_keeps_comments():
    text = f"# ours\n{REAL['etcd'].text}"

    assert Manifest("etcd", text).with_data_dir("/new").text == text.replace("/var/lib/etcd", "/new")


def test_new_data_directory_leaves_other_mentions_of_the_old_one():
    text = REAL["etcd"].text.replace("  labels:\n", "  labels:\n    disk: /var/lib/etcd\n")

    changed = Manifest("etcd", text).with_data_dir("/new")

    assert (changed.data_dir, changed.labels["disk"]) == ("/new", "/var/lib/etcd")


@pytest.mark.parametrize(
    ("old", "new"),
    [("path: /var/lib/etcd", "path: /ssd"), ("--data-dir=/var/lib/etcd", "--data-dir=/var/lib/etcd/a"), ("spec:", "[")],
)
def test_data_directory_is_only_changed_if_it_is_mounted_as_by_kubeadm(old, new):
    with pytest.raises(ValueError, match="--data-dir"):
        Manifest("etcd", REAL["etcd"].text.replace(old, new)).with_data_dir("/new")


def test_last_of_two_flags_applies():
    assert Manifest("etcd", static_pod("etcd", "--name=a", "--name=b")).flag("name") == "b"


def test_variables_are_expanded_and_a_sidecar_is_not_the_component():
    text = """
    spec:
      containers:
      - {name: sidecar, image: "other:9.9.9"}
      - name: etcd
        image: etcd:3.6.8-0@sha256:abc
        command: [etcd, --name=$(NAME), --token=$$(NAME)$(UNSET)]
        env: [{name: NAME, value: cp-1}]
    """
    manifest = Manifest("etcd", text)

    assert manifest.flags == (("name", "cp-1"), ("token", "$(NAME)$(UNSET)"))
    assert str(manifest.version) == "v3.6.8-0"


@pytest.mark.parametrize("text", ["", "{", "[]", "\0", "spec: a", "spec: {containers: [1], volumes: 2}", "a: .nan"])
def test_invalid_file_has_no_settings(text):
    manifest = Manifest("etcd", text)

    assert (manifest.image, manifest.flags, manifest.data_dir, manifest.pod_name) == ("", (), "", "")


@pytest.mark.parametrize(("level", "depth"), [("- ", 900), ("- ", 200_000), ('{"a":', 200_000)])
def test_file_that_is_nested_too_deeply_has_no_settings(level, depth):
    assert Manifest("etcd", level * depth).flags == ()


@pytest.mark.parametrize("rest", ["{", "- " * 1000], ids=["invalid", "too deep"])
def test_only_the_first_document_counts(rest):
    text = static_pod("etcd", "--name=cp-1")

    assert Manifest("etcd", f"{text}\n---\n{rest}").flags == Manifest("etcd", text).flags != ()


def test_scripts_get_no_flag_that_may_be_a_secret_and_no_second_line():
    text = static_pod("kube-apiserver", "--oidc-client-secret=hunter2", '"--etcd-prefix=a\\netcd data-dir /etc"')

    values = HostManifests(active=(Manifest(f"{PODS}/kube-apiserver.yaml", text),)).script_values()

    assert values == f"kube-apiserver path {PODS}/kube-apiserver.yaml"


def test_data_directory_that_a_variable_sets_cannot_be_changed():
    pod = yaml.safe_load(static_pod("etcd", "--data-dir=$(DATA)", mounts=("/data",)))
    pod["spec"]["containers"][0]["env"] = [{"name": "DATA", "value": "/data"}]

    with pytest.raises(ValueError, match="variable"):
        Manifest("etcd", yaml.safe_dump(pod)).with_data_dir("/other")


def test_scripts_learn_about_similar_duplicate_and_moved_manifests():
    pods = (Manifest("/m/backup.yaml", static_pod("etcd-backup")), Manifest("/m/etcd.old", static_pod("etcd")))
    moved = Manifest("/root/etcd.yaml", static_pod("etcd", "--data-dir=/data", mounts=("/data",)))

    lines = HostManifests(pods, moved_by_hand={"etcd": (moved,)}).script_values().splitlines()

    assert {"etcd similar-pod etcd-backup", "etcd duplicate /m/etcd.old"} <= set(lines)
    assert {f"{MOVED_PREFIX}etcd candidate /root/etcd.yaml", f"{MOVED_PREFIX}etcd data-dir /data"} <= set(lines)
