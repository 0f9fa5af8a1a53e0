"""Which kinds an API server serves, and lists that are read page by page."""

import pytest

from orchestrator.engine.events import NullSink
from orchestrator.errors import ApiError, FactUnreadable
from orchestrator.kube.discovery import discover
from orchestrator.kube.objects import ApiObjects
from tests.fakes import resources
from tests.fakes.resources import CONFIG_MAPS, DEPLOYMENTS, EVENTS, ResourceApi, item, resource
from tests.fakes.server import ok, said
from tests.fakes.time import FakeClock

MAPS = "/api/v1/configmaps"


@pytest.fixture
def reading(tmp_path):
    """Starts a server with these groups and objects, and returns it with a reader."""
    started = []

    def start(groups, objects=None, **settings):
        api = ResourceApi(groups, objects, **settings)
        api.__enter__()
        started.append(api)
        return api, ApiObjects(api.session(tmp_path), FakeClock(), NullSink(), retry_timeout_s=5.0)

    yield start
    for api in started:
        api.__exit__(None, None, None)


def test_each_kind_is_found_once_in_the_preferred_version(reading):
    widgets = resource("widgets", "Widget", namespaced=False)
    groups = {"v1": [CONFIG_MAPS, EVENTS], "apps/v1": [DEPLOYMENTS], "events.k8s.io/v1": [EVENTS]}
    api, reader = reading(groups)
    newer, older = ({"version": v, "resources": kinds} for v, kinds in (("v2", [widgets]), ("v1", [widgets, EVENTS])))
    rest = [resources._group(*each) for each in groups.items() if "/" in each[0]]
    custom = {"metadata": {"name": "example.com"}, "versions": [newer, older]}
    api.on("GET", "/apis", ok({"kind": "APIGroupDiscoveryList", "items": [*rest, custom]}))

    found = discover(reader)

    assert [(known.full_name, known.api_version) for known in found.types] == [
        ("configmaps", "v1"), ("events", "v1"), ("deployments.apps", "apps/v1"),
        ("events.example.com", "example.com/v1"), ("widgets.example.com", "example.com/v2"),
    ]  # fmt: skip
    assert found.types[2].path("shop", "web") == "/apis/apps/v1/namespaces/shop/deployments/web"
    assert found.types[4].path() == "/apis/example.com/v2/widgets"
    assert not found.failed


def test_kinds_that_cannot_be_listed_are_left_out_and_servers_that_are_down_are_named(reading):
    reviews = resource("tokenreviews", "TokenReview", verbs=["create"])
    _, reader = reading({"v1": [CONFIG_MAPS, reviews], "example.com/v1": None})

    found = discover(reader)

    assert [known.name for known in found.types] == ["configmaps"]
    assert list(found.failed) == ["example.com/v1"]


def test_a_kind_has_the_names_that_kubectl_takes(reading):
    _, reader = reading({"apps/v1": [DEPLOYMENTS]})

    [known] = discover(reader).types

    names = ("deploy", "Deployment", "deployments", "deployments.apps", "deployment.v1.apps")
    assert all(known.is_called(name) for name in names)
    assert not any(known.is_called(name) for name in ("", "dep", "deployments.extensions", "deploy.v1"))


def test_server_without_aggregated_discovery_is_asked_for_each_group(reading):
    def kinds(*names):
        listed = [{"name": name, "kind": "Kind", "namespaced": True, "verbs": ["list"]} for name in names]
        return ok({"resources": listed})

    def group(name, *versions):
        listed = [{"version": version} for version in versions]
        return {"name": name, "versions": listed, "preferredVersion": listed[-1]}

    api, reader = reading({})
    groups = [group("batch", "v1beta1", "v1"), group("extensions", "v1beta1"), group("networking.k8s.io", "v1")]
    api.on("GET", "/api", ok({"kind": "APIVersions", "versions": ["v1"]}))
    api.on("GET", "/apis", ok({"kind": "APIGroupList", "groups": [*groups, group("metrics.k8s.io", "v1beta1")]}))
    api.on("GET", "/api/v1", kinds("pods", "pods/status"))
    api.on("GET", "/apis/batch/v1", said(429), kinds("jobs"))
    api.on("GET", "/apis/batch/v1beta1", kinds("cronjobs", "jobs"))
    api.on("GET", "/apis/extensions/v1beta1", kinds("ingresses"))
    api.on("GET", "/apis/networking.k8s.io/v1", kinds("ingresses"))
    api.on("GET", "/apis/metrics.k8s.io/v1beta1", said(503))

    found = discover(reader)

    assert [known.path("shop") for known in found.types] == [
        "/api/v1/namespaces/shop/pods",
        "/apis/batch/v1beta1/namespaces/shop/cronjobs",
        "/apis/batch/v1/namespaces/shop/jobs",
        "/apis/networking.k8s.io/v1/namespaces/shop/ingresses",
    ]
    assert list(found.failed) == ["metrics.k8s.io/v1beta1"]
    assert len(api.asked("GET", "/apis/metrics.k8s.io/v1beta1")) == 1


def test_response_that_is_not_a_list_of_groups_is_refused(reading):
    api, reader = reading({})
    api.on("GET", "/api", ok({"status": "ok"}))

    with pytest.raises(FactUnreadable, match="not a list of API groups"):
        discover(reader)


def test_pages_are_small_at_first_and_then_as_large_as_their_objects_allow(reading):
    small, large = ([item(f"m{n}", "shop", data={"a": "x" * size}) for n in range(60)] for size in (1, 100_000))
    _, reader = reading({}, {MAPS: small, "/api/v1/secrets": large})

    counts = [[len(page) for page in reader.pages(path, {})] for path in (MAPS, "/api/v1/secrets")]

    assert counts == [[20, 40], [20, 10, 10, 10, 10]]


def test_expired_list_continues_with_the_token_of_the_response(reading):
    api, reader = reading({}, {MAPS: [item(f"m{n}", "shop") for n in range(45)]}, expires=True)

    names = [each["metadata"]["name"] for page in reader.pages(MAPS, {"labelSelector": "a=b"}) for each in page]

    assert names == [f"m{n}" for n in range(45)]
    assert {r.query["labelSelector"] for r in api.asked("GET", MAPS)} == {"a=b"}


def test_a_list_that_expires_without_a_token_is_an_error(reading):
    first = ok({"metadata": {"continue": "t"}, "items": [item("a", "shop")]})
    api, reader = reading({})
    api.on("GET", MAPS, first, said(410, "too old"))

    with pytest.raises(ApiError, match="cannot list configmaps: too old"):
        list(reader.pages(MAPS, {}))
