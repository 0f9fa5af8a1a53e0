"""Small, tight clusters from a seed. Many fit side by side in one control plane, and none takes pods of another.

The pods are placed first, so that they obey their rules. Then each node gets what its pods request, and little more.
"""

import random
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from lab.api import objects
from tests.fakes import manifests as m
from tests.fakes.manifests import HOSTNAME, ZONE

#: The label and the taint that keep the clusters apart.
CLUSTER = "example.com/cluster"
GPU = "example.com/gpu"
BUDGETS = [{"maxUnavailable": 1}] * 3 + [{"maxUnavailable": "50%"}, {"minAvailable": 1}, {"minAvailable": "60%"}]


@dataclass
class Generated:
    """One cluster. Its name is that of its namespace."""

    name: str
    nodes: list = field(default_factory=list)  # without the label CLUSTER, so they take no pods yet
    volumes: list = field(default_factory=list)
    claims: list = field(default_factory=list)
    controllers: list = field(default_factory=list)  # with their PDBs
    places: dict = field(default_factory=dict)  # application -> the node of each pod
    drained: list = field(default_factory=list)


def generate(seed):
    return _Generator(seed).cluster()


class _Generator:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.made = Generated(f"c{seed}")
        names, zones = [f"c{seed}-n{i}" for i in range(self.random.randint(3, 6))], self.random.randint(2, 3)
        self.labels = {
            name: {HOSTNAME: name, ZONE: f"c{seed}-z{i % zones}", "disk": self.random.choice(["ssd", "ssd", "hdd"])}
            for i, name in enumerate(names)
        }
        self.tainted = {name for name in names[1:] if self.chance(0.15)}
        self.used = defaultdict(Counter)
        self.ports = defaultdict(set)  # host port -> nodes

    def chance(self, share):
        return self.random.random() < share

    def cluster(self):
        for number in range(self.random.randint(3, 6)):
            self.application(f"a{number}")
        self.made.nodes = [self.node(name) for name in self.labels]
        busy = sorted({node for nodes in self.made.places.values() for node in nodes})
        self.made.drained = self.random.sample(busy, min(len(busy), 1 + self.chance(0.3)))
        return self.made

    def node(self, name):
        pick, used = self.random.choice, self.used[name]
        room = {
            "cpu": f"{used['cpu'] + pick([100, 500, 1000, 2000, 4000])}m",
            "memory": f"{used['memory'] + pick([512, 2048, 4096, 8192])}Mi",
            "pods": str(used["pods"] + pick([1, 3, 110, 110])),
            GPU: str(used[GPU] + pick([0, 0, 1, 2])),
        }
        taints = {CLUSTER: self.made.name, **({"batch": "yes"} if name in self.tainted else {})}
        spec = {"taints": [{"key": key, "value": value, "effect": "NoSchedule"} for key, value in taints.items()]}
        return objects.node(name, labels=self.labels[name]) | {"spec": spec, "status": {"capacity": room}}

    def application(self, name):
        pick, cluster = self.random.choice, self.made.name
        spec = {"nodeSelector": {CLUSTER: cluster}, "tolerations": [{"key": CLUSTER, "value": cluster}], "affinity": {}}
        container = {"name": "c", "image": objects.IMAGE}
        allowed = self.node_rules(spec)
        places = self.pod_rules(name, spec, container, allowed, pick([1, 1, 2, 2, 3, 4])) if allowed else []
        if not places:
            return
        needs = {"cpu": pick([0, 100, 250, 500, 1000]), "memory": pick([0, 128, 512, 1024]), GPU: int(self.chance(0.1))}
        for node in places:
            self.used[node].update(needs, pods=1)
        requests = {"cpu": f"{needs['cpu']}m", "memory": f"{needs['memory']}Mi", GPU: str(needs[GPU])}
        spec["containers"] = [container | {"resources": {"requests": requests, "limits": {GPU: requests[GPU]}}}]
        made = objects.deployment(name, len(places), namespace=cluster, spec=spec)
        if self.chance(0.4):
            self.stateful(made, places)
        elif self.chance(0.2):
            made["spec"]["strategy"] = {"type": "Recreate"}
        self.made.places[name] = places
        self.made.controllers.append(made)
        if self.chance(0.4):
            self.made.controllers.append(objects.budget(name, pick(BUDGETS), namespace=cluster))

    def node_rules(self, spec):
        """Add rules about nodes, and return the nodes that they allow."""
        allowed = [*self.labels]
        if self.chance(0.3):
            spec["tolerations"].append({"key": "batch", "operator": "Exists"})
        else:
            allowed = [node for node in allowed if node not in self.tainted]
        if self.chance(0.15):
            spec["nodeSelector"]["disk"] = disk = self.random.choice(["ssd", "hdd"])
            allowed = [node for node in allowed if self.labels[node]["disk"] == disk]
        if self.chance(0.15):
            zone, operator = self.random.choice([*self.labels.values()])[ZONE], self.random.choice(["In", "NotIn"])
            spec["affinity"] |= m.node_affinity(m.among(ZONE, zone, operator=operator))
            allowed = [node for node in allowed if (self.labels[node][ZONE] == zone) == (operator == "In")]
        return allowed

    def pod_rules(self, name, spec, container, allowed, replicas):
        """Add a rule about other pods, and return the node of each pod."""
        rule = self.random.choice(["", "", "", "", "apart", "apart", "spread", "spread", "port", "near", "away"])
        key = self.random.choice([HOSTNAME, HOSTNAME, ZONE])
        allowed = self.random.sample(allowed, len(allowed))
        one_of_each = [*{self.labels[node][key]: node for node in allowed}.values()]
        if rule == "apart":
            spec["affinity"] |= m.away_from(name, key)
            return one_of_each[:replicas]
        if rule == "spread":
            policy = self.random.choice(["Ignore", "Honor"])
            skew = self.random.choice([1, 1, 2])
            spec["topologySpreadConstraints"] = m.spread(name, key, maxSkew=skew, nodeTaintsPolicy=policy)
            return (one_of_each * 6)[: replicas + self.random.randint(0, 2)]
        if rule == "port":
            port = self.random.choice([80, 443])
            container["ports"] = [{"containerPort": port, "hostPort": port}]
            places = [node for node in allowed if node not in self.ports[port]][:replicas]
            self.ports[port].update(places)
            return places
        if rule and self.made.places:
            other = self.random.choice([*self.made.places])
            spec["affinity"] |= (m.near if rule == "near" else m.away_from)(other, key)
            theirs = {self.labels[node][key] for node in self.made.places[other]}
            allowed = [node for node in allowed if (self.labels[node][key] in theirs) == (rule == "near")]
        return self.random.choices(allowed, k=replicas) if allowed else []

    def stateful(self, made, places):
        """Turn a Deployment into a StatefulSet, with zonal volumes, local ones, or none."""
        name, cluster = made["metadata"]["name"], self.made.name
        made["kind"] = "StatefulSet"
        made["spec"] |= {"serviceName": name, "podManagementPolicy": self.random.choice(["OrderedReady", "Parallel"])}
        if not (key := self.random.choice(["", ZONE, ZONE, HOSTNAME])):
            return
        size = {"storage": "1Gi"}
        wanted = {"accessModes": ["ReadWriteOnce"], "storageClassName": "", "resources": {"requests": size}}
        made["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": wanted}]
        for number, node in enumerate(places):
            claim, volume = {"name": f"data-{name}-{number}", "namespace": cluster}, f"{cluster}-{name}-{number}"
            source = {"nfs": {"server": "lab.invalid", "path": "/"}} if key == ZONE else {"local": {"path": "/mnt"}}
            affinity = {"required": {"nodeSelectorTerms": [m.among(key, self.labels[node][key])]}}
            spec = {"accessModes": ["ReadWriteOnce"], "capacity": size, "claimRef": claim, "nodeAffinity": affinity}
            self.made.volumes.append(
                {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": volume}, "spec": spec | source}
            )
            bound = wanted | {"volumeName": volume}
            self.made.claims.append(
                {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": claim, "spec": bound}
            )
