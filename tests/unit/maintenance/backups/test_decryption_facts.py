"""Which stored objects an EncryptionConfiguration can read."""

import json

import pytest
import yaml

from orchestrator.maintenance.backups.decryption import facts
from orchestrator.maintenance.backups.decryption.facts import EncryptionConfiguration, group_stored, parse_configuration
from orchestrator.maintenance.backups.decryption.samples import find_mismatched_keys
from tests.fakes.encryption import IDENTITY, NEW, OLD, PLAIN, SECRET, configuration, encrypted, provider

PATH = "/etc/kubernetes/enc.yaml"
DEPLOYMENT = b"/registry/deployments/shop/web"
WIDGET = b"/registry/example.com/widgets/shop/one"
WIDGET_CRD = b"/registry/apiextensions.k8s.io/customresourcedefinitions/widgets.example.com"
K1, K2 = provider("aescbc", k1=OLD), provider("aescbc", k2=NEW)
WITH_K1 = encrypted("aescbc", "k1")
WITH_KMS = b"k8s:enc:kms:v2:vault:data"


def unreadable(text, *entries):
    return [objects.resource for objects in parse_configuration(text).unreadable(group_stored(entries))]


@pytest.mark.parametrize(
    ("providers", "value", "is_readable"),
    [
        ([K1], WITH_K1, True),
        ([K2, K1], WITH_K1, True),
        ([K2, IDENTITY], WITH_K1, False),
        ([provider("aesgcm", k1=OLD)], WITH_K1, False),
        ([K1], PLAIN, False),
        ([K1, IDENTITY], PLAIN, True),
        ([{"kms": {"name": "vault", "apiVersion": "v2"}}], WITH_KMS, True),
        ([{"kms": {"name": "vault"}}], WITH_KMS, False),
        ([{"kms": {"name": "other", "apiVersion": "v2"}}], WITH_KMS, False),
        ([provider("aescbc", **{"k-09:46": OLD})], encrypted("aescbc", "k-09:46"), True),
    ],
)
def test_value_needs_its_provider_and_key_name(providers, value, is_readable):
    assert unreadable(configuration(*providers), (SECRET, value)) == ([] if is_readable else ["secrets"])


@pytest.mark.parametrize(
    ("resource", "expected"),
    [
        ("*.*", []),
        ("*.", ["deployments.apps"]),
        ("*.apps", ["secrets"]),
        ("deployments.apps", ["secrets"]),
        ("deployments", ["secrets", "deployments.apps"]),
    ],
)
def test_key_applies_only_to_its_resources(resource, expected):
    text = configuration(K1, resources=[resource])

    assert unreadable(text, (DEPLOYMENT, WITH_K1), (SECRET, WITH_K1)) == expected


def test_entries_for_a_resource_add_up_and_hide_the_wildcard():
    entries = [(["secrets"], K2), (["secrets"], IDENTITY), (["*.*"], K1)]
    text = yaml.safe_dump({"resources": [{"resources": names, "providers": [one]} for names, one in entries]})

    assert unreadable(text, (SECRET, PLAIN), (DEPLOYMENT, WITH_K1)) == []
    assert unreadable(text, (SECRET, WITH_K1)) == ["secrets"]


def test_only_what_the_api_server_reads_through_its_providers_counts():
    others = [b"/registry/masterleases/10.0.0.1", b"/registry/ranges/serviceips", b"/registry/new/x", b"/registry/x"]
    text = configuration(K1, resources=["*.*"])

    assert unreadable(text, *((key, PLAIN) for key in (*others, WIDGET))) == []
    assert unreadable(text, (WIDGET, PLAIN), (WIDGET_CRD, WITH_K1)) == ["widgets.example.com"]


def test_objects_are_counted_below_another_prefix():
    (objects,) = group_stored([(b"/prod/secrets/a/one", WITH_K1), (b"/prod/secrets/a/two", WITH_K1)], "/prod")

    assert (objects.resource, objects.count, objects.etcd_key) == ("secrets", 2, b"/prod/secrets/a/one")


def test_key_may_be_named_after_a_date():
    text = configuration(K1).replace("k1", "2026-01-31")

    assert unreadable(text, (SECRET, encrypted("aescbc", "2026-01-31"))) == []


def test_json_with_tabs_and_a_byte_order_mark_is_parsed():
    text = json.dumps(yaml.safe_load(configuration(K1)), indent="\t")

    assert unreadable(text.encode("utf-8-sig"), (SECRET, WITH_K1)) == []


@pytest.mark.parametrize("text", ["", "kind: Pod", "resources: [", "resources: 3", b"\xff"])
def test_invalid_file_is_one_problem(text):
    (problem,) = facts.find_problems(parse_configuration(text), PATH, ())

    assert PATH in problem.text


@pytest.mark.parametrize(
    ("value", "named"),
    [(WITH_K1, '"k1"'), (WITH_KMS, '"vault"'), (PLAIN, "identity"), (b"k8s:enc:aescbc:v1:\x1b[2J:", r'"\x1b[2J"')],
)
def test_problem_and_remedy_name_what_is_missing(value, named):
    (problem,) = facts.find_problems(parse_configuration(configuration(K2)), PATH, group_stored([(SECRET, value)]))

    assert all(named in text and PATH in text for text in (problem.text, problem.remedy))


def test_server_without_a_configuration_reads_only_plain_objects():
    stored = group_stored([(SECRET, WITH_K1), (DEPLOYMENT, PLAIN)])

    (problem,) = facts.find_problems(EncryptionConfiguration(), "", stored)

    assert "--encryption-provider-config" in problem.remedy
    assert "deployments" not in problem.text


def test_nodes_with_the_same_problem_share_a_line():
    problem = facts.wrong_secret(group_stored([(SECRET, WITH_KMS)])[0], PATH, "connection refused")

    texts, remedies = facts.summarize({"cp-1": [problem], "cp-2": [], "cp-3": [problem]})

    assert (texts, remedies) == ([f"cp-1, cp-3: {problem.text}"], [f"on cp-1, cp-3: {problem.remedy}"])


def test_visible_words_are_split_like_the_file():
    words = facts.visible_words(group_stored([(DEPLOYMENT, encrypted("aescbc", "key-2026_a")), (SECRET, PLAIN)]))

    assert {"deployments", "apps", "secrets", "key", "2026_a"} <= set(words)


@pytest.mark.parametrize("kind", ["aescbc", "aesgcm", "secretbox"])
@pytest.mark.parametrize(("secret", "problems"), [(OLD, 0), (NEW, 1), ("short", 1)])
def test_another_secret_under_the_same_name_is_found(kind, secret, problems):
    parsed = parse_configuration(configuration(provider(kind, k1=secret)))
    stored = group_stored([(SECRET, encrypted(kind, "k1")), (DEPLOYMENT, PLAIN)])

    found = find_mismatched_keys(parsed, PATH, stored)

    assert len(found) == problems
    assert secret not in repr((found, parsed, stored))
