"""Names of files: any file system can hold them, and they say which object it is."""

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as some

from orchestrator.maintenance.exports.layout import (
    ENCRYPTED_SECRET_SUFFIX,
    MANIFEST,
    OMITTED_SECRET_SUFFIX,
    ObjectPath,
    parse_path,
    path_of,
)
from tests.fakes.matrix import examples

LABELS = some.from_regex(r"[a-z]([a-z0-9-]{0,61}[a-z0-9])?", fullmatch=True) | some.sampled_from(["con", "nul", "com1"])
REFS = some.builds(
    ObjectPath,
    namespace=LABELS | some.just(""),
    resource=LABELS,
    group=some.lists(LABELS, max_size=5).map(".".join),
    name=some.text(min_size=1, max_size=300)
    | some.text(alphabet="aA:%/.é", min_size=1, max_size=300)
    | some.sampled_from(["a.yaml", "a.yaml.age", "a.left-out", "con", "..", "a" * 200 + "con"]),
)


@seed(18)
@settings(max_examples=examples(200), deadline=None, database=None)
@given(REFS, some.sampled_from([MANIFEST, ENCRYPTED_SECRET_SUFFIX, OMITTED_SECRET_SUFFIX]))
def test_path_round_trips(ref, ending):
    path = path_of(ref, ending)

    assert parse_path(path) == ref
    assert path == path.encode("ascii").decode()
    assert max(map(len, path.split("/"))) <= 210


@pytest.mark.parametrize(
    ("ref", "path"),
    [
        (ObjectPath("shop", "deployments", "apps", "web"), "shop/deployments.apps/web.yaml"),
        (ObjectPath("shop", "configmaps", "", "con"), "shop/configmaps/%63on.yaml"),
        (ObjectPath("", "clusterroles", "rbac.authorization.k8s.io", "system:Node"),
         "_cluster/clusterroles.rbac.authorization.k8s.io/system%3A%4Eode.yaml"),
        (ObjectPath("", "x", "", "a" * 201), f"_cluster/x/{'a' * 200}%/a.yaml"),
    ],
)  # fmt: skip
def test_a_path_can_be_read(ref, path):
    assert path_of(ref) == path
    assert parse_path(path) == ref


@pytest.mark.parametrize("path", ["README.md", "a.yaml", "a/b/c/d.yaml", "a/b/C.yaml", "a/b/con.yaml", "a/b/c.yml"])
def test_a_file_that_an_export_does_not_write_has_no_object(path):
    assert parse_path(path) is None
