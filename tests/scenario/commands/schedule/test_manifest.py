"""`schedule manifest`: a playbook that runs in a pod of the cluster."""

import re
from pathlib import Path

import pytest
import yaml

from lab.installation import CHECKOUT
from orchestrator import features
from orchestrator.kube import kubeconfig, permissions
from orchestrator.maintenance.automation.in_cluster.pod import USER

AT = ("--at", "sun,mon 02:05", "--image", "registry.example.com/orchestrator:1.0")


@pytest.fixture
def objects(run):
    """The objects that a command line prints, by their kinds. Of roles there is a list."""

    def manifest(*words):
        code, out, err = run("manifest", *words, *AT)
        assert code == 0, err
        found = {}
        for one in yaml.safe_load_all(out):
            found.setdefault(one["kind"], []).append(one)
        return found

    return manifest


def pod_of(objects):
    return objects["CronJob"][0]["spec"]["jobTemplate"]["spec"]["template"]["spec"]


def granted(objects):
    """Every permission of the ServiceAccount, as `doctor` writes them."""
    return {
        str(permissions.Rule(group, resource, verb, role["metadata"].get("namespace", ""), name))
        for role in (*objects["ClusterRole"], *objects["Role"])
        for rule in role["rules"]
        for group in rule["apiGroups"]
        for resource in rule["resources"]
        for verb in rule["verbs"]
        for name in rule.get("resourceNames", [""])
    }


def test_a_playbook_runs_in_a_pod_at_its_times_and_never_twice(objects):
    found = objects("night.yaml", "-e", "node=$(HOME)", "--time-zone", "Europe/Berlin", "--secret", "store")

    spec = found["CronJob"][0]["spec"]
    [container] = pod_of(found)["containers"]
    assert (spec["schedule"], spec["timeZone"]) == ("5 2 * * 0,1", "Europe/Berlin")
    assert (spec["concurrencyPolicy"], spec["jobTemplate"]["spec"]["backoffLimit"]) == ("Forbid", 0)
    assert container["args"] == ["play", "/etc/orchestrator/night.yaml", "--var=node=$$(HOME)", "--wait=6h", "--yes"]
    assert container["envFrom"] == [{"secretRef": {"name": "store", "optional": True}}]
    assert found["ConfigMap"][0]["data"]["night.yaml"] == Path("night.yaml").read_text()
    assert {one["metadata"].get("namespace") for one in (*found["CronJob"], *found["ConfigMap"])} == {"orchestrator"}


def test_the_pod_has_the_time_zone_of_its_schedule_for_windows_and_a_volume_of_the_class_that_was_named(objects):
    found = objects("night.yaml", "-e", "node=n1", "--time-zone", "Europe/Berlin", "--storage-class", "local")

    assert {"name": "TZ", "value": "Europe/Berlin"} in pod_of(found)["containers"][0]["env"]
    assert found["PersistentVolumeClaim"][0]["spec"]["storageClassName"] == "local"
    assert "storageClassName" not in objects("night.yaml", "-e", "node=n1")["PersistentVolumeClaim"][0]["spec"]


@pytest.mark.parametrize(
    ("at", "schedule"),
    [("0 */6 * * *", "0 */6 * * *"), ("hourly", "0 * * * *"), ("03:00,15:00", "0 3,15 * * *"), ("@reboot", None)],
)
def test_any_time_is_a_schedule(run, at, schedule):
    code, out, _ = run("manifest", "nightly-etcd-backup", "--image", "x", "--at", at)

    schedules = [one["spec"]["schedule"] for one in yaml.safe_load_all(out) if one["kind"] == "CronJob"]
    assert (code, schedules) == ((0, [schedule]) if schedule else (2, []))


def test_time_skipped_by_daylight_saving_gets_a_warning(run):
    words = ("manifest", "nightly-etcd-backup", "--image", "x", "--time-zone", "Europe/Berlin", "--at")

    assert re.search(r"warning: .*02:00.*Sun .*03:00", run(*words, "daily 02:00")[2])
    assert "warning" not in run(*words, "daily 03:00")[2]


def test_a_pod_that_never_starts_fails_before_the_next_night(objects):
    job = objects("night.yaml", "-e", "node=n1")["CronJob"][0]["spec"]["jobTemplate"]["spec"]

    assert job["activeDeadlineSeconds"] < 24 * 3600


def test_to_delete_a_schedule_deletes_nothing_else(objects):
    assert "Namespace" not in objects("nightly-etcd-backup", "--namespace", "kube-system")


def test_the_pod_has_the_permissions_of_its_commands_and_no_others(objects):
    backup = objects("nightly-etcd-backup")
    Path("both.yaml").write_text("steps:\n  - status\n  - drain: {node: n1, disable-eviction: true}\n  - run: date\n")
    both = objects("both.yaml")

    assert granted(backup) == {str(rule) for rule in features.permissions()["etcd"] if not rule.needed_for}
    used = [rule for rule in permissions.of(["status", "drain"]) if rule.needed_for in ("", "--disable-eviction")]
    assert granted(both) == {str(rule) for rule in used}


def test_a_restore_may_change_objects_and_an_export_may_not(objects):
    Path("export.yaml").write_text("steps:\n  - resources export: {target: prod}\n")
    Path("restore.yaml").write_text("steps:\n  - resources restore: {source: prod, existing: recreate}\n")

    exports, restores = granted(objects("export.yaml")), granted(objects("restore.yaml"))

    assert {"list *.*", "get namespaces"} == {rule for rule in exports if "leases" not in rule}
    assert {"create *.*", "patch *.*", "delete *.*", "escalate roles.rbac.authorization.k8s.io"} <= restores


def test_each_role_is_bound_to_the_pod_of_its_own_namespace(objects):
    found = objects("night.yaml", "-e", "node=n1", "-n", "ops")

    assert pod_of(found)["serviceAccountName"] == found["ServiceAccount"][0]["metadata"]["name"]
    for binding in (*found["ClusterRoleBinding"], *found["RoleBinding"]):
        assert binding["roleRef"]["name"] == "orchestrator:ops:night"
        assert binding["subjects"] == [{"kind": "ServiceAccount", "name": "night", "namespace": "ops"}]


def test_the_cluster_has_the_same_name_in_the_pod(objects, tmp_path):
    Path("prod.yaml").write_text("cluster: prod\nsteps:\n  - cordon: n1\n")
    found = objects("prod.yaml")

    (tmp_path / "in-pod").write_text(found["ConfigMap"][0]["data"]["kubeconfig"])
    choice = kubeconfig.choose(str(tmp_path / "in-pod"), None)

    assert (choice.context, choice.cluster) == ("prod", "c")
    assert choice.cluster_entry.server == "https://kubernetes.default.svc"
    assert choice.user_entry.token_file == str(kubeconfig.SERVICE_ACCOUNT / "token")


def test_the_pod_reads_the_settings_file_that_was_named(objects):
    Path("ops.yaml").write_text("backup:\n  keep: daily=7\n")

    named, none = objects("nightly-etcd-backup", "--config", "ops.yaml"), objects("nightly-etcd-backup")

    assert named["ConfigMap"][0]["data"]["settings"] == "backup:\n  keep: daily=7\n"
    variables = {one["name"]: one["value"] for one in pod_of(named)["containers"][0]["env"]}
    assert variables["ORCHESTRATOR_CONFIG"] == "/etc/orchestrator/settings"
    assert "settings" not in none["ConfigMap"][0]["data"]


def test_pod_gets_default_settings_and_variables_but_no_hooks(run, objects, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    Path("orchestrator").mkdir()
    Path("orchestrator/orchestrator.yaml").write_text("probe-pods: false\non-end: notify hunter2\n")
    Path("drain.yaml").write_text("steps:\n  - drain: n1\n")
    by_option = objects("drain.yaml", "-e", "drain.interrupt=shop/db")
    monkeypatch.setenv("ORCHESTRATOR_INTERRUPT", "shop/db")

    found = objects("drain.yaml")
    _, out, err = run("manifest", "drain.yaml", *AT)

    assert found["ConfigMap"][0]["data"]["settings"] == "probe-pods: false\n"
    assert {"name": "ORCHESTRATOR_INTERRUPT", "value": "shop/db"} in pod_of(found)["containers"][0]["env"]
    assert granted(found) == granted(by_option)
    assert "hunter2" not in out + err
    assert "ORCHESTRATOR_ON_END" in err


def test_pod_that_decrypts_has_the_secret_with_the_identity(objects):
    step = "resources restore: {source: prod, identity: /home/orchestrator/.ssh/backup.key}"
    Path("restore.yaml").write_text(f"steps:\n  - {step}\n")

    assert "ssh" in [volume["name"] for volume in pod_of(objects("restore.yaml"))["volumes"]]


def test_only_a_pod_that_reaches_hosts_has_the_ssh_key(objects):
    backup, cordon = objects("nightly-etcd-backup"), objects("night.yaml", "-e", "node=n1")

    assert [volume["name"] for volume in pod_of(backup)["volumes"]] == ["files", "runs", "tmp", "ssh"]
    assert [volume["name"] for volume in pod_of(cordon)["volumes"]] == ["files", "runs", "tmp"]


def test_a_pod_never_runs_on_a_node_that_it_drains(objects):
    Path("drains.yaml").write_text("steps:\n  - drain: [n1, node/n2]\n  - drain: {node: n1, force: true}\n")

    pod = pod_of(objects("drains.yaml"))

    required = pod["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    [term] = required["nodeSelectorTerms"]
    assert term["matchFields"] == [
        {"key": "metadata.name", "operator": "NotIn", "values": ["n1"]},
        {"key": "metadata.name", "operator": "NotIn", "values": ["n2"]},
    ]
    assert pod["tolerations"] == [
        {"key": f"node-role.kubernetes.io/{role}", "operator": "Exists"} for role in ("control-plane", "master")
    ]


@pytest.mark.parametrize(
    ("words", "code", "why"),
    [
        (
            ("rolling-upgrade", "-e", "version=1.37"),
            20,
            "`upgrade apply`",
        ),
        (("pool.yaml",), 20, "`drain`"),
        (("all.yaml",), 20, "--all"),
        (("night.yaml",), 2, "node"),
        (("nightly-etcd-backup", "--at", "*-*-01 02:00"), 2, 'invalid --at "*-*-01 02:00"'),
        (("nightly-etcd-backup", "--time-zone", "Berlin"), 2, 'invalid --time-zone "Berlin"'),
        (("nightly-etcd-backup", "--image", "a b"), 2, 'invalid --image "a b"'),
        (("nightly-etcd-backup", "--namespace", "Ops"), 2, 'invalid --namespace "Ops"'),
        (("nightly-etcd-backup", "--secret", "KEY=x"), 2, "--secret"),
    ],
)
def test_what_would_fail_in_the_pod_is_refused_now(run, words, code, why):
    Path("pool.yaml").write_text("steps:\n  - drain: {selector: pool=a}\n")
    Path("all.yaml").write_text("steps:\n  - drain: {all: true}\n")

    refused = run("manifest", *AT, *words)

    assert refused[:2] == (code, "")
    assert why in refused[2]
    assert "hint: " in refused[2]


def test_the_image_has_the_user_and_the_tested_packages():
    dockerfile = (CHECKOUT / "orchestrator/maintenance/automation/in_cluster/Dockerfile").read_text()
    image, tested = ((CHECKOUT / "requirements" / name).read_text() for name in ("image.txt", "dev.txt"))
    pinned = re.compile(r"^\S+==\S+", re.MULTILINE)

    assert f"useradd --uid {USER} " in dockerfile
    assert f"\nUSER {USER}\n" in dockerfile
    assert set(pinned.findall(image)) <= set(pinned.findall(tested))


@pytest.mark.parametrize(
    ("setting", "option"),
    [("interrupt: [shop/db]", "drain.interrupt=shop/db"), ("eviction-requests: auto", "drain.eviction-requests=auto")],
)
def test_drain_setting_grants_the_same_permissions_as_its_option(objects, setting, option):
    Path("drain.yaml").write_text("steps:\n  - drain: n1\n")
    Path("ops.yaml").write_text(setting)

    by_setting, by_option = objects("drain.yaml", "--config", "ops.yaml"), objects("drain.yaml", "-e", option)

    assert granted(by_setting) == granted(by_option) > granted(objects("drain.yaml"))
    assert f"--var={option}" in pod_of(by_option)["containers"][0]["args"]


def test_empty_or_overridden_setting_grants_nothing(objects):
    Path("drain.yaml").write_text("steps:\n  - drain: n1\n")
    Path("ops.yaml").write_text("interrupt: []\neviction-requests: auto\n")

    found = objects("drain.yaml", "--config", "ops.yaml", "-e", "drain.eviction-requests=off")

    assert granted(found) == granted(objects("drain.yaml"))


@pytest.mark.parametrize("step", ["upgrade finish", "cluster stop", "node remove: {selector: pool=old}"])
def test_step_that_could_kill_its_pod_is_refused(run, step):
    Path("step.yaml").write_text(f"steps:\n  - {step}\n")

    code, _, err = run("manifest", "step.yaml", *AT)

    assert code == 20, err
    assert f"`{step.partition(':')[0]}`" in err


def test_pod_avoids_the_nodes_that_it_removes(objects):
    Path("remove.yaml").write_text("steps:\n  - node remove: n1\n")

    affinity = pod_of(objects("remove.yaml"))["affinity"]["nodeAffinity"]

    [term] = affinity["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"]
    assert term["matchFields"] == [{"key": "metadata.name", "operator": "NotIn", "values": ["n1"]}]
