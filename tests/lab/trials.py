"""A trial on a real cluster that is rolled back: what was written meanwhile, and which API requests failed."""

import json
from collections import Counter

from lab import progress
from lab.upgrades.askers import ApiClient
from tests.lab.real import until
from tests.lab.upgrading import APPLY, COMPONENTS, NEW, OLD, RESUME, RETRY_TIMEOUT_S, as_wanted, ended, events

TRIAL = (*APPLY, "--trial")
ROLLBACK = ("upgrade", "rollback", "--yes", "--ssh", "--log-format", "json")

_LABELS = {"app": "shop"}
_POD = {"metadata": {"labels": _LABELS}, "spec": {"containers": [{"name": "shop", "image": "shop"}]}}
_TASK = {"spec": {**_POD["spec"], "restartPolicy": "Never"}}
_NO_PODS = {"replicas": 0, "selector": {"matchLabels": _LABELS}, "template": _POD}
_NOWHERE = {**_POD, "spec": {**_POD["spec"], "nodeSelector": {"nowhere": "true"}}}
_SCALED = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "shop"}
_ROLE = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "shop"}
#: With a Namespace, twenty kinds. None starts a pod.
_KINDS = {
    "v1 ConfigMap": {"data": {"a": "b"}},
    "v1 Secret": {"stringData": {"a": "b"}},
    "v1 ServiceAccount": {},
    "v1 Service": {"spec": {"selector": _LABELS, "ports": [{"port": 80}]}},
    "v1 LimitRange": {"spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}},
    "v1 ResourceQuota": {"spec": {"hard": {"pods": "9"}}},
    "v1 PersistentVolumeClaim": {
        "spec": {
            "storageClassName": "",
            "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}},
        }
    },
    "v1 PodTemplate": {"template": _POD},
    "apps/v1 Deployment": {"spec": _NO_PODS},
    "apps/v1 StatefulSet": {"spec": _NO_PODS},
    "apps/v1 DaemonSet": {"spec": {"selector": _NO_PODS["selector"], "template": _NOWHERE}},
    "batch/v1 Job": {"spec": {"suspend": True, "template": _TASK}},
    "batch/v1 CronJob": {"spec": {"suspend": True, "schedule": "@daily", "jobTemplate": {"spec": {"template": _TASK}}}},
    "autoscaling/v2 HorizontalPodAutoscaler": {"spec": {"scaleTargetRef": _SCALED, "maxReplicas": 3}},
    "policy/v1 PodDisruptionBudget": {"spec": {"selector": _NO_PODS["selector"], "maxUnavailable": 1}},
    "networking.k8s.io/v1 NetworkPolicy": {"spec": {"podSelector": {}}},
    "rbac.authorization.k8s.io/v1 Role": {"rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]},
    "rbac.authorization.k8s.io/v1 RoleBinding": {"roleRef": _ROLE},
    "example.org/v1 Widget": {"spec": {"size": 3}},
}
#: An operator's kind, with a rule that the old version has to compile, too.
_WIDGETS = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties: {size: {type: integer}}
            x-kubernetes-validations: [{rule: "self.size > 0"}]
"""


def create_objects(real, prefix):
    """Create 200 objects of 20 kinds. Return the `kubectl get` arguments that list them."""
    real.kubectl("apply", "-f", "-", stdin=_WIDGETS)
    real.kubectl("wait", "--for=condition=Established", "crd/widgets.example.org")
    items, labels = [], {"trial": prefix}
    for namespace in (f"{prefix}-{number}" for number in range(10)):
        items.append({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "labels": labels}})
        for name, fields in _KINDS.items():
            metadata = {"name": "shop", "namespace": namespace, "labels": labels}
            items.append(dict(zip(("apiVersion", "kind"), name.split(), strict=True), metadata=metadata, **fields))
    real.kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    return ",".join(["namespace", *(name.split()[1] for name in _KINDS)]), "-A", "-l", f"trial={prefix}"


def undisturbed(command, words):
    """Run a command to completion."""
    command(*words, timeout_s=3 * RETRY_TIMEOUT_S)


def killed_at_each_step(command, words):
    """Run a command; kill it when a step has started for the first time, and resume it."""
    seen, process = set(), command.start(*words)

    def started():
        return {event["step"] for event in events(command) if event["event"] == "step.started"} - seen

    while True:
        until("another step", lambda running=process: running.poll() is not None or started(), 3 * RETRY_TIMEOUT_S)
        if process.poll() is not None:
            break
        process.kill()
        process.wait()
        seen |= started()
        process = command.start(*RESUME)
    ended(command, process)
    progress.say(f"{' '.join(words[:2])}: killed at {len(seen)} steps")
    assert seen


def trial_and_roll_back(site, prefix, carry_out=undisturbed):
    """Begin a trial, create objects, roll back, and check everything. Return the API's responses in both runs."""
    real, command, export = site.real, site.command, str(site.command.home / prefix)
    served, before = real.kubectl("api-versions").split(), site.running()
    command("resources", "export", export)

    def uids(words):
        return {item["metadata"]["uid"]: item["kind"] for item in real.read(*words)["items"]}

    there = asked_meanwhile(site, carry_out, TRIAL)

    assert command.json("status")["trial"]["emulated"] == "1.33"
    assert site.running() == before | dict.fromkeys(COMPONENTS, f"v{NEW}")
    assert real.kubectl("api-versions").split() == served
    created = uids(listed := create_objects(real, prefix))
    assert list(Counter(created.values()).values()) == [10] * 20

    back = asked_meanwhile(site, carry_out, ROLLBACK)

    assert (site.running(), command.json("status")["trial"]) == (before, None)
    assert uids(listed) == created
    changes = command.json("resources", "diff", export, "--live", code=3)["objects"]
    ours = [c for c in changes if c["change"] == "added" and (c["namespace"] or c["name"]).startswith(prefix)]
    assert len(ours) == 200
    assert [c for c in changes if c not in ours and c["name"] != "widgets.example.org"] == []
    for node in site.planes:
        assert site.host(node) | {"file": ()} == as_wanted(OLD) | {"file": ()}
    return there, back


def asked_meanwhile(site, carry_out, words):
    """Run a command. Return the responses to a client that polls the API ten times a second."""
    with ApiClient(site.access, every_s=0.1) as client:
        carry_out(site.command, words)
        answers = client.stop()
    progress.say(f"API during {' '.join(words[:2])}: away for {answers.longest_outage_s:.1f} s at most; {answers}")
    return answers
