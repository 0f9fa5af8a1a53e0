"""Roll a trial back, and check that it keeps what was written meanwhile."""

import json
from collections import Counter
from contextlib import contextmanager

from tests.journeys import stages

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


def _create_objects(real, prefix):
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


@contextmanager
def keeping_new_objects(journey):
    """Create objects during a trial. The block rolls it back, and they must still exist afterwards."""
    real = journey.site.real
    selection = _create_objects(real, "trial")

    def kinds_by_uid():
        return {item["metadata"]["uid"]: item["kind"] for item in real.read(*selection)["items"]}

    created = kinds_by_uid()
    assert list(Counter(created.values()).values()) == [10] * 20
    yield
    assert kinds_by_uid() == created
    real.kubectl("delete", "namespaces", "-l", "trial", "--wait=false")
    assert journey.read("orchestrator status")["trial"] is None
    assert "emulated" not in real.kubectl("-n", "kube-system", "get", "configmap/kubeadm-config", "-o", "yaml")
    stages.assert_version(journey, journey.setup.version)
