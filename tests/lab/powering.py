"""A shop for `cluster stop` and `cluster start`: a database on a volume, a queue in front, and a counting client.

The database confirms a write when it is on the disk. The queue confirms from memory, and flushes to the database when
it is terminated. Each pod logs its start and its end to a file on its node.
"""

import http.client
import itertools
import json
import threading
from contextlib import closing, contextmanager

from lab import images
from tests.lab.real import Place, budget, claimed, controller, disk_of, on_node, pod, ready, service, until

DIARY = "/var/log/power-diary"
ROWS = "/var/tmp/power-rows"
_SERVE = r"""
export PATH=/tools; /bin/busybox mkdir -p /tools /www/cgi-bin; /bin/busybox --install -s /tools
note() { echo "$(cut -d ' ' -f 1 /proc/uptime) $1 $NAME" >> /diary/notes; }
printf '#!/bin/sh\nexport PATH=/tools\n%s && printf "\\r\\nstored\\n"\n' "$WRITE" > /www/cgi-bin/write
chmod +x /www/cgi-bin/write
note start
httpd -f -p 8080 -h /www & server=$!
trap 'kill $server; eval "$END"; note end; exit 0' TERM
while :; do sleep 3600 & wait $!; done
"""
_TO_DISK = "cat >> /data/power-rows && sync /data/power-rows"
_HAND_OVER = "sleep 0.3; timeout 3 wget -q -O- --post-file=/kept http://$DATABASE_SERVICE_HOST:8080/cgi-bin/write"


def serving(name, *, write="false", end="true", volumes=(), mounts=(), **more):
    """A pod's specification: `write` stores what is posted, and `end` runs before the pod ends.

    Without `write`, it confirms nothing. After a reboot, it may get another pod's old address, and its requests.
    """
    container = {
        "name": "main",
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-c", _SERVE.replace("$(", "$$(")],
        "env": [{"name": "NAME", "value": name}, {"name": "WRITE", "value": write}, {"name": "END", "value": end}],
        "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
        "volumeMounts": [{"name": "diary", "mountPath": "/diary"}, *mounts],
    }
    diary = {"name": "diary", "hostPath": {"path": DIARY, "type": "DirectoryOrCreate"}}
    return {"terminationGracePeriodSeconds": 10, "containers": [container], "volumes": [diary, *volumes], **more}


def _on_volume(name, claim, **more):
    volume = {"name": "data", "persistentVolumeClaim": {"claimName": claim}}
    return serving(name, volumes=[volume], mounts=[{"name": "data", "mountPath": "/data"}], **more)


def _exposed(name):
    plain = service(name)
    return {**plain, "spec": {**plain["spec"], "type": "NodePort"}}


def open_shop(shop, office, storage, database_node, queue_node):
    """Create the applications in their namespaces, and wait for them."""
    registry = {"name": "registry", "hostPath": {"path": "/var/lib/kubelet/plugins_registry"}}
    storage.create(controller("DaemonSet", "driver", serving("driver", volumes=[registry])))
    there = {
        "nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [on_node(queue_node)]}}
    }
    scratch = {
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "mounts": [{"name": "scratch", "mountPath": "/scratch"}],
    }
    shop.create(
        _exposed("database"),
        _exposed("queue"),
        *claimed(shop.name, shop.name, disk_of(database_node)),
        controller("StatefulSet", "database", _on_volume("database", shop.name, write=_TO_DISK), serviceName="none"),
        controller("Deployment", "queue", serving("queue", write="cat >> /kept", end=_HAND_OVER, affinity=there)),
        controller("Deployment", "web", serving("web"), replicas=2),
        budget("web", 2),
    )
    office.create(pod("notebook", serving("notebook", **scratch)))
    shop.until_ready(4)
    office.until_ready(1)
    until("the driver", lambda: (pods := storage.pods()) and all(map(ready, pods.values())))


@contextmanager
def namespaces(real, name):
    """The namespaces of the shop, of its office and of its storage system. Nothing of them is left afterwards."""
    places = Place(real, name), Place(real, f"{name}-office"), Place(real, f"{name}-storage")
    items = [{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": place.name}} for place in places]
    real.kubectl("create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    try:
        yield places
    finally:
        real.kubectl("delete", "namespace", *(place.name for place in places), "--wait=false")
        real.kubectl("delete", "persistentvolume", name, "--wait=false", "--ignore-not-found")
        until("their pods to end", lambda: not any(place.pods() for place in places))


def take_diary(access):
    """What pods have logged since the last call, such as `end database`, in order. All nodes have one clock."""
    take = f"cat {DIARY}/notes 2> /dev/null || true; rm -f {DIARY}/notes"
    lines = [line.split(" ", 1) for node in access.workers() for line in access.ssh(node.name, take).splitlines()]
    return [note for _, note in sorted(lines, key=lambda line: float(line[0]))]


def in_order(diary, *notes):
    """Whether all notes of each kind come before all of the next."""
    found = [note for note, _ in itertools.groupby(note for note in diary if note in notes)]
    return found == list(notes)


class Customer:
    """Posts numbered rows to a Service from outside of the cluster, and keeps those that were confirmed."""

    def __init__(self, shop, name, node):
        self.confirmed = []
        self._name, self._stop = name, threading.Event()
        self._at = node.address, shop.read("service", name)["spec"]["ports"][0]["nodePort"]
        self._thread = threading.Thread(target=self._write, daemon=True)

    def __enter__(self):
        self._thread.start()
        self.until_served()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join()

    def until_served(self):
        """Wait until some more writes are confirmed."""
        before = len(self.confirmed)
        until(f"writes to {self._name}", lambda: len(self.confirmed) >= before + 3)

    def missing(self, rows):
        return sorted(set(self.confirmed) - set(rows.split()))

    def _write(self):
        for number in itertools.count():
            row = f"{self._name}-{id(self)}-{number}"
            try:
                with closing(http.client.HTTPConnection(*self._at, timeout=2)) as connection:
                    connection.request("POST", "/cgi-bin/write", f"{row}\n")
                    if b"stored" in connection.getresponse().read():
                        self.confirmed.append(row)
            except OSError, http.client.HTTPException:
                pass  # not confirmed
            if self._stop.wait(0.1):
                return
