"""The manifest of a rollback has the older version and today's settings."""

import pytest
import yaml

from orchestrator.cluster.facts.emulation import dump_as_kubeadm
from orchestrator.commands.upgrade.rollback.manifests import from_current_manifest, with_current_settings
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.edits.settings import Edit
from tests.fakes.situations import plane

ETCD_3_5 = {
    "--feature-gates=InitialCorruptCheck": "--experimental-initial-corrupt-check",
    "--watch-progress": "--experimental-watch-progress",
}


def captured(name):
    """A manifest that kubeadm 1.36 wrote."""
    return plane().manifests[name].text + "\n"


def edited(text, change):
    pod = yaml.safe_load(text)
    change(pod, pod["spec"]["containers"][0])
    return dump_as_kubeadm(pod)


def as_of_1_33(text):
    def change(pod, container):
        pod["metadata"]["creationTimestamp"] = None
        container["image"] = container["image"].replace("v1.36.3", "v1.33.4")
        [port] = container.pop("ports")
        for name in container.keys() & {"livenessProbe", "readinessProbe", "startupProbe"}:
            container[name]["httpGet"]["port"] = port["containerPort"]

    for new, old in ETCD_3_5.items():
        text = text.replace(new, old)
    return edited(text, change)


def on_trial(_, container):
    container["command"].append("--emulated-version=1.33")
    container["env"] = [
        *container.get("env", ()),
        {"name": "ORCHESTRATOR_TRIAL_SINCE", "value": "2026-12-26T01:59:21Z"},
    ]


def encrypt(pod, container):
    container["command"].append("--encryption-provider-config=/enc/keys.yaml")
    container["command"].remove("--allow-privileged=true")
    container["volumeMounts"].append({"name": "enc", "mountPath": "/enc"})
    container["env"] = [{"name": "HTTPS_PROXY", "value": "http://ann:hunter2@proxy"}]
    container["resources"]["requests"]["cpu"] = "2"
    pod["spec"]["volumes"].append({"name": "enc", "hostPath": {"path": "/etc/kubernetes/enc"}})


@pytest.mark.parametrize("name", ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"])
def test_unedited_manifest_becomes_kubeadms_copy(name):
    copy = as_of_1_33(captured(name))

    older = with_current_settings(edited(captured(name), on_trial), copy)

    assert (older.text, older.changes) == (copy, ())


def test_manifests_are_written_as_kubeadm_writes_them():
    assert edited(captured("kube-apiserver"), lambda *_: None) == captured("kube-apiserver")


def test_flags_volumes_variables_and_resources_are_kept_and_listed_without_passwords():
    server = captured("kube-apiserver")

    older = with_current_settings(edited(edited(server, encrypt), on_trial), as_of_1_33(server))

    assert older.text == edited(as_of_1_33(server), encrypt)
    assert older.changes == (
        "- --allow-privileged=true",
        "+ --encryption-provider-config=/enc/keys.yaml",
        "+ containers[kube-apiserver].env",
        "~ containers[kube-apiserver].resources.requests.cpu",
        "+ containers[kube-apiserver].volumeMounts[enc]",
        "+ volumes[enc]",
    )


def test_etcd_keeps_its_quota_and_gets_the_flag_names_of_its_version():
    def quota(_, container):
        container["command"].append("--quota-backend-bytes=8589934592")

    copy = as_of_1_33(captured("etcd")).replace("--initial-cluster=", "--initial-cluster=first=https://first:2380,")

    older = with_current_settings(edited(captured("etcd"), quota), copy)

    assert older.changes == ("+ --quota-backend-bytes=8589934592",)
    assert "--experimental-initial-corrupt-check=true" in older.flags


def test_probe_with_its_own_port_is_kept():
    def own_port(_, container):
        container["livenessProbe"]["httpGet"]["port"] = 8080

    scheduler = captured("kube-scheduler")

    older = with_current_settings(edited(scheduler, own_port), as_of_1_33(scheduler))

    assert older.text == edited(as_of_1_33(scheduler), own_port)


def test_probes_and_volumes_that_kubeadm_changed_between_versions_are_not_settings():
    def older_kubeadm(pod, container):
        del container["readinessProbe"]
        container["livenessProbe"]["httpGet"]["path"] = container["startupProbe"]["httpGet"]["path"] = "/healthz"
        container["volumeMounts"].insert(0, {"name": "flexvolume-dir", "mountPath": "/flex"})
        pod["spec"]["volumes"].insert(0, {"name": "flexvolume-dir", "hostPath": {"path": "/flex"}})

    scheduler = captured("kube-scheduler")

    assert with_current_settings(scheduler, edited(scheduler, older_kubeadm)).changes == ()


@pytest.mark.parametrize(("version", "expected"), [("1.33.4", as_of_1_33), ("1.36.3", str)])
def test_without_a_copy_the_manifest_gets_the_older_image(version, expected):
    server = edited(captured("kube-apiserver"), encrypt)

    older = from_current_manifest(edited(server, on_trial).replace("v1.36.3", "v1.37.2"), parse(version))

    assert older.text == expected(server)


def test_older_image_does_not_keep_the_digest_of_the_newer_one():
    pinned = captured("kube-apiserver").replace("v1.36.3", f"v1.37.2@sha256:{'a' * 64}")

    assert from_current_manifest(pinned, parse("1.36.3")).image.endswith("/kube-apiserver:v1.36.3")


@pytest.mark.parametrize(
    "text", ["", "password: [hunter2", "spec: {containers: []}", "spec: {containers: [{image: a, command: [1]}]}"]
)
def test_invalid_manifest_is_an_error_that_does_not_quote_it(text):
    with pytest.raises(ValueError, match=r"^it is not a valid pod with a command and an image$"):
        with_current_settings(text, captured("etcd"))


def test_sidecar_before_the_component_keeps_its_image():
    sidecar = {"name": "kms", "image": "kms:v2", "command": ["kms"]}
    text = captured("kube-apiserver")
    current = edited(text, lambda pod, _: pod["spec"]["containers"].insert(0, sidecar))

    older = with_current_settings(current, as_of_1_33(text))

    first, server = yaml.safe_load(older.text)["spec"]["containers"]
    assert (first, server["image"].rpartition(":")[2]) == (sidecar, "v1.33.4")


def test_removed_field_is_listed_with_a_minus_and_stays_removed():
    copy = captured("kube-apiserver")
    current = edited(copy, lambda pod, _: pod["spec"].pop("priorityClassName"))

    older = with_current_settings(current, copy)

    assert older.changes == ("- priorityClassName",)
    assert "priorityClassName" not in older.text


def test_defaults_and_quantities_that_kubeadm_rewrites_are_not_changes():
    """The Kubernetes guide to auditing has `readOnly: false`."""

    def by_hand(pod, container):
        container["volumeMounts"].append({"name": "log", "mountPath": "/log", "readOnly": False, "subPath": ""})
        container["resources"]["limits"] = {"cpu": 0.5, "memory": "1024Mi"}
        container["env"] = []
        pod["spec"]["containers"].append({"name": "kms", "image": "kms:v2"})

    def by_kubeadm(pod, container):
        container["volumeMounts"].append({"name": "log", "mountPath": "/log"})
        container["resources"]["limits"] = {"cpu": "500m", "memory": "1Gi"}
        pod["spec"]["containers"].append({"name": "kms", "image": "kms:v2", "resources": {}})

    server = captured("kube-apiserver")
    copy = edited(as_of_1_33(server), by_hand)

    older = with_current_settings(edited(server, by_kubeadm), copy)

    assert (older.text, older.changes) == (copy, ())


def test_false_and_zero_are_changes_where_they_are_not_the_default():
    def harden(pod, container):
        pod["spec"]["automountServiceAccountToken"] = False
        container["securityContext"] = {"runAsUser": 0}

    server = captured("kube-apiserver")

    older = with_current_settings(edited(server, harden), as_of_1_33(server))

    assert older.changes == ("+ automountServiceAccountToken", "+ containers[kube-apiserver].securityContext")


def test_flag_written_as_two_items_is_the_same_flag():
    server = captured("kube-apiserver")
    copy = edited(as_of_1_33(server), lambda _, container: container["command"].extend(["--v", "2"]))

    older = with_current_settings(edited(server, lambda _, container: container["command"].append("--v=2")), copy)

    assert (older.text, older.changes) == (copy, ())


def test_changed_flag_written_as_two_items_is_shown_and_checked_with_its_value():
    def with_level(level):
        return lambda _, container: container["command"].extend(["--v", level, "--audit-log-maxage", "2"])

    server = captured("kube-apiserver")

    older = with_current_settings(edited(server, with_level("4")), edited(as_of_1_33(server), with_level("2")))

    assert older.changes == ("- --v=2", "+ --v=4")
    assert "--v=4" in older.flags


def test_values_that_two_flags_have_swapped_are_changes():
    def with_limits(age, size):
        flags = ["--audit-log-maxage", age, "--audit-log-maxsize", size]
        return lambda _, container: container["command"].extend(flags)

    server = captured("kube-apiserver")
    copy = edited(as_of_1_33(server), with_limits("100", "30"))

    older = with_current_settings(edited(server, with_limits("30", "100")), copy)

    assert "+ --audit-log-maxage=30" in older.changes
    assert older.text != copy


def test_setting_that_the_upgrade_has_overwritten_gets_its_old_value_but_a_later_edit_stays():
    backup = edited(captured("kube-apiserver"), lambda _, container: container["command"].append("--v=4"))
    current = edited(captured("kube-apiserver"), lambda _, container: container["command"].append("--profiling=false"))

    older = with_current_settings(current, backup, [Edit("kube-apiserver", ("--v",), ["4"])])

    assert {"--v=4", "--profiling=false"} <= set(older.flags)
    assert older.changes == ("+ --profiling=false",)
