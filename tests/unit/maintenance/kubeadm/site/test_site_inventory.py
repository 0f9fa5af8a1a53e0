"""Which static pods and files are the site's own, however the manifests are written."""

import json

import pytest
import yaml

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.site.facts import (
    certificate_readers,
    manifest_for_new_node,
    parse_paths,
    take_inventory,
)
from tests.fakes.static_pods import static_pod

PKI, ADMIN = "/etc/kubernetes/pki", "/etc/kubernetes/admin.conf"
NEW = "198.18.0.9"


def pod(name, *flags, file="", **more):
    return Manifest(f"/etc/kubernetes/manifests/{file or f'{name}.yaml'}", static_pod(name, *flags, **more))


def test_inventory_leaves_out_what_kubeadm_and_the_host_provide():
    server = pod(
        "kube-apiserver",
        f"--client-ca-file={PKI}/ca.crt",
        f"--oidc-ca-file={PKI}/oidc.crt",
        "--encryption-provider-config=/etc/kubernetes/enc/enc.yaml",
        "--audit-policy-file=/srv/audit/policy.yaml",
        "--audit-log-path=/srv/audit/audit.log",
        mounts=[PKI, "/etc/ssl/certs", "/usr/share/ca-certificates", "/etc/kubernetes/enc", "/srv/audit"],
    )
    etcd = pod("etcd", mounts=["/var/lib/etcd", f"{PKI}/etcd"])
    own = pod("lb", mounts=[ADMIN, "/etc/haproxy", "/etc/localtime", "/etc", "/etc/kubernetes/lb.yaml", "/var/x"])
    strays = [pod("etcd", file="etcd.yaml.bak", mounts=["/etc/old"]), Manifest("/notes.txt", "hello")]

    found = take_inventory([server, etcd, own, *strays], PKI)

    assert found.pods == (own,)
    assert found.config_paths == (
        "/etc/kubernetes/enc", "/etc/kubernetes/lb.yaml", f"{PKI}/oidc.crt", "/srv/audit/policy.yaml",
    )  # fmt: skip
    assert (found.pod_mount_paths, found.directories) == (("/etc/haproxy",), ("/srv/audit",))


@pytest.mark.parametrize(
    "dump",
    [
        json.dumps,
        lambda document: yaml.safe_dump(document, indent=4),
        lambda document: yaml.safe_dump(document, default_flow_style=None, default_style='"', line_break="\r\n"),
    ],
)
@pytest.mark.parametrize("mount", [ADMIN, "/etc/kubernetes", f"{PKI}/etcd"])
def test_pod_that_reads_a_certificate_is_found_in_any_layout(dump, mount):
    document = pod("kube-vip", mounts=[mount]).document
    reader = Manifest("/etc/kubernetes/manifests/vip", dump({**document, "spec": {**document["spec"], "priority": 1}}))

    assert certificate_readers([reader, pod("logs", mounts=["/var/log"]), pod("etcd", mounts=[PKI])], PKI) == (reader,)


@pytest.mark.parametrize(
    ("first", "second", "copy"),
    [
        ("--id=198.18.0.1:179,198.18.0.100", "--id=198.18.0.2:179,198.18.0.100", f"--id={NEW}:179,198.18.0.100"),
        ("--all=198.18.0.1,198.18.0.2", "--all=198.18.0.1,198.18.0.2", "--all=198.18.0.1,198.18.0.2"),
        ("--config=/etc/kubernetes/super-admin.conf", f"--config={ADMIN}", f"--config={ADMIN}"),
        ("--priority=1", "--priority=2", None),
        ("--node=cp-1", "--node=cp-1", None),
    ],
)
def test_pod_is_copied_only_if_the_nodes_differ_in_nothing_but_their_address(first, second, copy):
    text, why = manifest_for_new_node(
        {"cp-1": ("198.18.0.1", pod("vip", first)), "cp-2": ("198.18.0.2", pod("vip", second))}, NEW
    )

    assert (text, bool(why)) == ((static_pod("vip", copy), False) if copy else ("", True))


def test_keepalived_and_the_pods_of_single_nodes_are_not_copied():
    assert not manifest_for_new_node({"cp-1": ("", pod("ka", image="osixia/keepalived:2"))}, NEW)[0]
    assert not manifest_for_new_node({"cp-1": ("", pod("vip")), "cp-2": ("", None)}, NEW)[0]
    assert manifest_for_new_node({"cp-1": ("", pod("vip"))}, NEW) == (static_pod("vip"), "")


def test_listing_has_checksums_and_entries_and_must_be_complete():
    answer = "@@path /a b\n 0f  /a b/c\n@@directory /a b\n /a b/c\n"

    listing = parse_paths("cp-1", f"{answer}@@end\n")

    assert (listing.existing, listing.checksums, listing.entries) == (("/a b",), {"/a b/c": "0f"}, {"/a b": ("c",)})
    with pytest.raises(FactUnreadable):
        parse_paths("cp-1", answer)
