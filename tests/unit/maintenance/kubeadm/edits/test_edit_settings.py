"""Finding manual edits, and the patches that repeat them. tests/contract has the same against the real kubeadm."""

import copy

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.maintenance.kubeadm.edits import patches
from orchestrator.maintenance.kubeadm.edits.queries import HostSettings, NodeFiles
from orchestrator.maintenance.kubeadm.edits.settings import (
    KUBELET,
    Edit,
    describe_edit,
    differences,
    find_overwritten,
    leaf_settings,
)
from orchestrator.maintenance.kubeadm.edits.survey import compare_kubelet

SERVER = "kube-apiserver"
FLAGS = ["--a=1", "--b=2", "--feature-gates=A=true,B=false"]


def pod(*flags, **container):
    main = {"name": SERVER, "image": "registry.example:5000/api:v1", "command": [SERVER, *(flags or FLAGS)]}
    return {"metadata": {"name": SERVER}, "spec": {"containers": [main | container]}}


def edits(current, planned=None, target=SERVER):
    planned = planned or pod()
    return [describe_edit(edit) for edit in find_overwritten(target, current, planned, planned)[0]]


@pytest.mark.parametrize(
    "spelled",
    [
        pod("--b", "2", "--feature-gates=B=false,A=true", "--a=1"),
        pod(command=[f"/usr/local/bin/{SERVER}"], args=FLAGS),
        pod(image="registry.example:5000/api:v2@sha256:00"),
        pod(resources={}, env=[], stdin=False, workingDir=""),
        pod(*FLAGS, "--emulated-version=1.36", env=[{"name": "ORCHESTRATOR_TRIAL_SINCE", "value": "x"}]),
    ],
)
def test_other_spelling_of_the_same_settings_is_not_an_edit(spelled):
    assert edits(spelled) == []


def test_values_that_may_be_secret_are_not_shown():
    flags = ("--oidc-client-secret=hunter2", "--url=https://me:hunter2@example.org")
    current = pod(*FLAGS, *flags, env=[{"name": "KEY", "value": "hunter2"}])
    planned = pod(env=[{"name": "KEY", "value": "old"}])

    assert edits(current, planned) == ["--oidc-client-secret", "--url=https://me:***@example.org", "env[KEY].value"]


def test_component_behind_a_wrapper_is_one_edit_that_no_patch_repeats():
    found, _ = find_overwritten(SERVER, pod(command=["sh", "-c", f"{SERVER} --a=1"]), pod(), pod())

    assert [edit.name for edit in found] == ["command"]
    assert patches.patch_files(found, {SERVER: pod()}, {}) == {}


def test_etcd_never_keeps_the_flags_of_a_recovery():
    flags = ("--force-new-cluster", "--name=x", "--initial-cluster-token=t", "--data-dir=/restored", "--wal-dir=/wal")
    current = pod(*FLAGS, *flags, volumeMounts=[{"name": "etcd-data", "mountPath": "/restored"}])

    assert edits(current, target="etcd") == ["--wal-dir=/wal"]


RESOLVED = "/run/systemd/resolve/resolv.conf"
CRIO = "unix:///run/crio.sock"


@pytest.mark.parametrize(
    ("cluster", "node", "host", "listed"),
    [
        ({"maxPods": 110}, {"maxPods": 200}, {}, ["maxPods: 200 (kubeadm: 110)"]),
        ({"featureGates": {"A": True}}, {"featureGates": {"A": True, "B": False}}, {}, ["featureGates.B: false"]),
        ({"imageMinimumGCAge": "5m0s", "syncFrequency": "0s"}, {"imageMinimumGCAge": "5m"}, {}, []),
        ({"logging": {"verbosity": 0, "options": {"text": {"infoBufferSize": "0"}}}}, {}, {}, []),
        ({}, {"reservedSystemCPUs": "0"}, {}, ["reservedSystemCPUs: 0"]),
        (
            {"kubeReserved": {"cpu": "1h"}},
            {"kubeReserved": {"cpu": "60m"}},
            {},
            ["kubeReserved.cpu: 60m (kubeadm: 1h)"],
        ),
        ({"reservedSystemCPUs": "0-7"}, {}, {}, ["reservedSystemCPUs removed"]),
        ({"resolvConf": RESOLVED}, {}, {}, ["resolvConf removed"]),
        ({}, {"resolvConf": RESOLVED}, {}, [f"resolvConf: {RESOLVED}"]),
        ({}, {"resolvConf": RESOLVED}, {"uses_resolved": True}, []),
        ({}, {"containerRuntimeEndpoint": CRIO}, {"instance_config": {"containerRuntimeEndpoint": CRIO}}, []),
        ({}, {"containerRuntimeEndpoint": CRIO}, {}, [f"containerRuntimeEndpoint: {CRIO}"]),
    ],
)
def test_kubelet_settings_are_compared_in_both_directions_and_kept(cluster, node, host, listed):
    base = {"cgroupDriver": "systemd"}

    found = compare_kubelet(NodeFiles({}, base | node), yaml.safe_dump(base | cluster), HostSettings(**host))

    assert [describe_edit(edit) for edit in found.edits] == listed
    assert differences(KUBELET, base | node, found.with_edits[KUBELET]) == []


def test_kubelet_patches_apply_in_alphabetical_order_whatever_their_type():
    files = {
        "kubeletconfiguration1+json.json": '[{"op": "replace", "path": "/maxPods", "value": 3}]',
        "kubeletconfiguration0.yaml": "maxPods: 1\nold: null\n---\nmaxPods: 2\nmap: {$patch: replace, b: 2}\n",
        "kubeletconfiguration.yaml.bak": "maxPods: 9",
        "etcd.yaml": "spec: {}",
    }

    assert patches.patched_kubelet({"old": 1, "map": {"a": 1}}, files) == {"maxPods": 3, "map": {"b": 2}}


@pytest.mark.parametrize("text", ["[{op: test, path: /a, value: hunter2}]", "[{op: copy, path: /a}]", "hunter2: ["])
def test_kubelet_patch_that_fails_is_named_without_its_contents(text):
    with pytest.raises(ValueError, match=r"^cannot apply the patch kubeletconfiguration\+json.yaml$"):
        patches.patched_kubelet({"a": 1}, {"kubeletconfiguration+json.yaml": text})


@pytest.mark.parametrize(("op", "expected"), [("copy", {"a": 1, "b": 1}), ("move", {"b": 1})])
def test_kubelet_patch_may_copy_or_move_a_value(op, expected):
    files = {"kubeletconfiguration+json.yaml": f"[{{op: {op}, from: /a, path: /b}}]"}

    assert patches.patched_kubelet({"a": 1}, files) == expected


def test_users_file_of_the_same_name_applies_first():
    name = "kubeletconfiguration~edits+merge.yaml"

    files = patches.patch_files([Edit(KUBELET, ("maxPods",), 200)], {}, {name: "maxPods: 1\npodsPerCore: 2"})

    assert patches.patched_kubelet({}, files) == {"maxPods": 200, "podsPerCore": 2}


KEYS = st.sampled_from(["a", "b", "c/d", "e~f"])
FLAG_LISTS = st.lists(st.builds("--{}={}".format, st.sampled_from("abcd"), st.integers(0, 2)), min_size=1, max_size=5)
ITEMS = st.lists(st.fixed_dictionaries({"name": KEYS, "value": KEYS}), max_size=3, unique_by=lambda item: item["name"])
PODS = st.builds(
    lambda flags, env, labels: pod(*flags, env=env) | {"metadata": {"name": SERVER, "labels": labels}},
    FLAG_LISTS,
    ITEMS,
    st.dictionaries(KEYS, st.sampled_from(["", "x", "yes"])),
)


@given(current=PODS, old=PODS, new=PODS)
def test_patch_gives_any_new_manifest_every_edit(current, old, new):
    # A changed field of an item cannot be kept if the new version has no such item. The upgrade refuses then.
    found = [edit for edit in find_overwritten(SERVER, current, old, old)[0] if edit.path[-1] != "value"]
    untouched = copy.deepcopy(new)

    [*text] = patches.patch_files(found, {SERVER: new}, {}).values()
    patched = patches.apply_json_patch(new, yaml.safe_load(text[0]) if text else [])

    assert [edit for edit in found if not edit.is_present_in(patched)] == []
    assert new == untouched


@pytest.mark.parametrize(
    ("gates", "kept"),
    [
        ("InitialCorruptCheck=true", []),
        ("InitialCorruptCheck=true,A=true", ["--feature-gates=A=true"]),
        ("A=true,InitialCorruptCheck=true,B=false", ["--feature-gates=A=true,B=false"]),
    ],
)
def test_etcd_3_5_flag_replaces_only_its_own_feature_gate(gates, kept):
    flag = "--experimental-initial-corrupt-check"
    planned = pod(name="etcd", command=["etcd", f"--feature-gates={gates}"])

    (patch,) = patches.patch_files([Edit("etcd", (flag,), ["false"])], {"etcd": planned}, {}).values()

    patched = patches.apply_json_patch(planned, yaml.safe_load(patch))
    assert patched["spec"]["containers"][0]["command"] == ["etcd", *kept, f"{flag}=false"]


def test_http_header_values_are_not_shown():
    def with_header(value):
        return pod(livenessProbe={"httpGet": {"httpHeaders": [{"name": "Authorization", "value": value}]}})

    kubelet = {"maxPods": 110, "staticPodURLHeader": {"Authorization": ["hunter2"]}}

    assert edits(kubelet, {"maxPods": 110}, KUBELET) == ["staticPodURLHeader.Authorization"]
    assert edits(with_header("hunter2"), with_header("x")) == ["livenessProbe.httpGet.httpHeaders[Authorization].value"]


@pytest.mark.parametrize("text", ["1: x", "qosReserved: {1: x}", "registerWithTaints: [{1: x, key: a}]"])
def test_key_that_is_not_a_string_is_an_edit_like_any_other(text):
    current = {"cgroupDriver": "systemd", **yaml.safe_load(text)}

    [edit] = compare_kubelet(NodeFiles({}, current), "cgroupDriver: systemd").edits

    assert describe_edit(edit)
    assert edit.is_present_in(current)
    assert len(list(leaf_settings(KUBELET, current))) > 1


def test_list_item_without_a_name_is_shown_without_its_nested_settings():
    term = {"labelSelector": {"matchLabels": {"k8s-app": "kube-dns"}}, "topologyKey": "zone"}
    current = pod()
    current["spec"]["topologySpreadConstraints"] = [term]

    assert edits(current) == ["topologySpreadConstraints[labelSelector=…,topologyKey=zone]"]
