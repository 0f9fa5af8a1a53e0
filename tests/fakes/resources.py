"""An API server that serves kinds of objects by discovery, and lists them in pages."""

import json
import re
import threading
from dataclasses import replace

from tests.fakes.server import ApiServer, Stream, ok, said

#: The path of a list or an object: API version, namespace, resource, name.
_PATH = re.compile(r"(/api/v1|/apis/[^/]+/[^/]+)(?:/namespaces/([^/]+)(?=/))?/([^/]+)(?:/([^/]+))?")
#: What can be done with objects that are stored.
VERBS = ("create", "delete", "get", "list", "patch", "update", "watch")


def resource(name, kind, *, namespaced=True, verbs=VERBS, short=()):
    """A kind as the aggregated discovery describes it."""
    return {
        "resource": name, "responseKind": {"group": "", "version": "", "kind": kind}, "verbs": list(verbs),
        "scope": "Namespaced" if namespaced else "Cluster", "singularResource": kind.lower(), "shortNames": list(short),
    }  # fmt: skip


CONFIG_MAPS = resource("configmaps", "ConfigMap", short=["cm"])
SECRETS = resource("secrets", "Secret")
NAMESPACES = resource("namespaces", "Namespace", namespaced=False, short=["ns"])
EVENTS = resource("events", "Event")
DEPLOYMENTS = resource("deployments", "Deployment", short=["deploy"])


def item(name, namespace="", **fields):
    """An object as it appears in a list: without its kind."""
    place = {"namespace": namespace} if namespace else {}
    metadata = {"name": name, **place, "uid": f"uid-{name}", "resourceVersion": "7", **fields.pop("metadata", {})}
    return {"metadata": metadata, **fields}


class ResourceApi(ApiServer):
    """Serves the groups and objects that it is given.

    Args:
        groups: `v1` or `apps/v1` -> its kinds, from `resource`. None for an API whose server does not answer.
        objects: Path of a list for all namespaces -> its objects.
        expires: Each list expires once, after its first page.
        tls: As for `ApiServer`.
    """

    def __init__(self, groups, objects=None, *, expires=False, tls=None):
        super().__init__(tls)
        self.objects = objects or {}
        self._expires = expires
        self._expired = set()
        self.on("GET", "/readyz", ok())
        for path in ("/api", "/apis"):
            items = [_group(*each) for each in groups.items() if ("/" in each[0]) == (path == "/apis")]
            self.on("GET", path, ok({"kind": "APIGroupDiscoveryList", "items": items}))
            self.on("GET", f"{path}/*", self._answer)

    def _answer(self, request):
        begin, namespaces, rest = request.path.partition("/namespaces/")
        namespace, _, name = rest.partition("/")
        if namespaces and not name:
            named = [o for o in self.objects.get(f"{begin}/namespaces", ()) if o["metadata"]["name"] == namespace]
            return ok({"apiVersion": "v1", "kind": "Namespace", **named[0]}) if named else said(404, "not found")
        items = self.objects.get(f"{begin}/{name}" if namespaces else request.path, [])
        if callable(items):
            return items(request)
        return self._page([o for o in items if namespace in ("", o["metadata"].get("namespace"))], request)

    def _page(self, items, request):
        """A continue token is the offset of the next page."""
        begin, limit = int(request.query.get("continue") or 0), int(request.query["limit"])
        if begin and self._expires and request.path not in self._expired:
            self._expired.add(request.path)
            gone = json.loads(said(410, "too old", reason="Expired").body)
            return type(ok())(410, json.dumps({**gone, "metadata": {"continue": f"0{begin}"}}).encode())
        more = str(begin + limit) if begin + limit < len(items) else ""
        return ok({"metadata": {"resourceVersion": "9", "continue": more}, "items": items[begin : begin + limit]})


class WritableApi(ResourceApi):
    """Also stores single objects, and binds claims that name a volume.

    Attributes:
        refuses: Returns the answer to a POST or PATCH, or None to accept the object. The path has the name of the
            object. Dry runs are asked, too.
    """

    def __init__(self, *args, **options):
        super().__init__(*args, **options)
        self.refuses = lambda _: None
        self._count = 0
        self._storing = threading.Lock()
        for method in ("POST", "PUT", "PATCH", "DELETE"):
            for path in ("/api/v1/*", "/apis/*"):
                self.on(method, path, self._change)
        self.on("WATCH", "/apis/*", lambda _: Stream())  # of the run lock, which nobody else wants

    def find(self, path):
        """The stored object of a path, and the list that it belongs to."""
        begin, namespace, resource, name = _PATH.fullmatch(path).groups()
        items = self.objects.setdefault(f"{begin}/{resource}", [])
        place = (namespace or None, name)
        return next((o for o in items if (o["metadata"].get("namespace"), o["metadata"]["name"]) == place), None), items

    def _answer(self, request):
        known = _PATH.fullmatch(request.path)
        if known is None or not known[4]:
            return super()._answer(request)
        stored = self.find(request.path)[0]
        return ok(stored) if stored else said(404, "not found", reason="NotFound")

    def _change(self, request):
        if request.method == "POST":
            request = replace(request, path=f"{request.path}/{request.body['metadata']['name']}")
        if request.method in ("PATCH", "POST") and (refused := self.refuses(request)):
            return refused
        with self._storing:
            stored, items = self.find(request.path)
            if request.method == "DELETE":
                return _delete(stored, items, request.body)
            if stored and request.method == "POST":
                return said(409, "it exists", reason="AlreadyExists")
            if request.method == "PATCH" and not stored:
                return said(404, "not found", reason="NotFound")
            return ok(request.body) if "dryRun" in request.query else self._store(stored, items, request.body)

    def _store(self, stored, items, body):
        self._count += 1
        old = stored or {"metadata": {"uid": f"made-{self._count}"}}
        made = merged(old, body)
        made["metadata"] |= {"resourceVersion": str(self._count), "uid": old["metadata"]["uid"]}
        if made.get("kind") == "CustomResourceDefinition":
            made["status"] = {"conditions": [{"type": "Established", "status": "True"}]}
        if made.get("kind") == "PersistentVolumeClaim" and made["spec"].get("volumeName"):
            made["status"] = {"phase": "Bound"}
        if stored:
            items[items.index(stored)] = made
            return ok(made)
        items.append(made)
        return type(ok())(201, ok(made).body)


def _delete(stored, items, body):
    uid = ((body or {}).get("preconditions") or {}).get("uid")
    if stored is None or uid not in (None, stored["metadata"]["uid"]):
        return said(409 if stored else 404, "another object", reason="Conflict" if stored else "NotFound")
    items.remove(stored)
    return ok(stored)


def merged(old, changes):
    """An object after a merge patch. Source: RFC 7386."""
    if not isinstance(changes, dict):
        return changes
    old = old if isinstance(old, dict) else {}
    rest = {key: merged(old.get(key), value) for key, value in changes.items() if value is not None}
    return {**{key: value for key, value in old.items() if key not in changes}, **rest}


def _group(api_version, kinds):
    group, _, version = api_version.rpartition("/")
    freshness = "Stale" if kinds is None else "Current"
    return {
        "metadata": {"name": group} if group else {},
        "versions": [{"version": version, "resources": kinds or [], "freshness": freshness}],
    }
