"""The objects of the simulated cluster that are reached by their paths: Leases, and the tolerations of pods."""

from orchestrator.errors import ApiForbidden
from orchestrator.kube import permissions
from orchestrator.kube.lease import RUN_ANNOTATION
from orchestrator.kube.model import Toleration
from tests.fakes.lease import FakeLeases


class SiteLeases(FakeLeases):
    """The cluster's Lease, which is unavailable while the API is down."""

    def __init__(self, site):
        super().__init__(site.clock)
        self._site = site

    def _asked(self, what):
        self._site.catch_up()
        self.down = not self._site.serves()
        super()._asked(what)


class SiteObjects:
    """`ApiObjects`, as far as `cluster stop`, `cluster start` and upgrades use it."""

    def __init__(self, site, life):
        self._site, self._life = site, life

    def get_or_none(self, path):
        self._life.check()
        if path.endswith(f"/leases/{permissions.RUN_LOCK_NAME}"):
            record = self._site.leases.record
            return record and {"metadata": {"uid": record.uid, "annotations": {RUN_ANNOTATION: record.run}}}
        return {"spec": {}} if _pod_key(path) in self._site.pods else None

    def merge(self, path, body):
        if path.startswith("/api/v1/nodes/"):
            annotations = self._site.node_annotations[path.rpartition("/")[2]]
            self._life.effect(("annotate", path), lambda: annotations.update(body["metadata"]["annotations"]))
            return
        assert body == {"spec": {"holderIdentity": ""}}
        self._life.effect(("resign", path.rpartition("/")[2]), lambda: None)

    def write(self, path, manifest, **_):
        key = _pod_key(path)
        if why := self._site.update_refusal:
            raise ApiForbidden(why, remedy="ask", status=403)
        tolerations = tuple(Toleration(**each) for each in manifest["spec"]["tolerations"])
        self._life.effect(("tolerate", key), lambda: self._site.change_pod(key, tolerations=tolerations))

    def remove(self, path, _uid):
        assert path.endswith(f"/leases/{permissions.RUN_LOCK_NAME}")
        self._life.effect(("unlock", permissions.RUN_LOCK_NAME), lambda: self._site.leases.put(None))


def _pod_key(path):
    *_, namespace, _, name = path.split("/")
    return f"{namespace}/{name}"
