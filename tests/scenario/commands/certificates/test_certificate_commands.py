"""`certificates`, `renew` and `replace-ca`, from the command line to the files of hosts in memory."""

import json
import re
import stat

import pytest
from cryptography import x509

from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import ADMIN_CONF, CONTROLLER_MANAGER, parse_certificates
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.matrix import sample
from tests.fakes.pki import (
    CLIENT,
    DAY_S,
    MANIFESTS,
    PKI,
    Pair,
    encoded,
    kubeconfig_text,
)
from tests.fakes.refusals import unwrapped
from tests.scenario.commands.certificates.checks import (
    RENEW,
    REPLACE,
    assert_replaced,
    days_left,
    files_of,
    restarts,
    with_web,
)

SERVER, CA = f"{PKI}/apiserver.crt", f"{PKI}/ca.crt"
EXPIRED = (-400, -35)


# ---- the list -------------------------------------------------------------------------------------------------------


def test_the_list_has_hosts_kubelets_kubeconfigs_and_the_operators_own_certificate(operate):
    lines = [" ".join(line.split()) for line in operate(with_web())("certificates").out.splitlines()]

    rows = {" ".join(line.split()[:2]): line.partition("9d ")[2] for line in lines[1:-2]}
    assert "199d" in lines[-1]
    assert rows["cp-2 admin.conf"] == "kubernetes-admin"
    assert rows["cp-1 etcd/ca.crt"] == "CA of etcd, apiserver"
    assert rows["node-1 kubelet-client"] == "kubelet (rotates)"
    assert rows["this machine"] == "you"


@pytest.mark.parametrize(
    ("within", "code"), [("30d", 0), ("0h", 0), ("29W", 20), ("30", 2), ("6m", 2), ("-1d", 2), ("", 2)]
)
def test_expires_within_fails_if_a_certificate_expires_within_that_time(operate, within, code):
    operate(with_web())("certificates", f"--expires-within={within}", code=code)


def test_the_old_flag_names_still_work(operate):
    cluster = with_web(days=EXPIRED)
    run = operate(cluster)

    run("certificates", "--check", "1d", "--node", "cp-1", code=20)
    run(*RENEW, "--node", "cp-1", "--skip", "cp-2", "--accept", "etcd-alarm")

    assert restarts(cluster) == ["cp-1", "node-1"]


def test_an_expiring_ca_suggests_replace_ca_and_rotating_certificates_are_not_due(operate):
    said = operate(with_web())("certificates", "--expires-within", "2y", "-o", "json", code=20)

    assert {each["path"] for each in json.loads(said.out)["certificates"] if not each["due"]} == {CLIENT}
    assert "hint: orchestrator certificates replace-ca" in said.err


def test_hosts_and_files_that_cannot_be_read_are_in_the_exit_code_and_the_metrics(operate, tmp_path):
    cluster = with_web()
    cluster.machines["node-1"].cut = True
    cluster.machines["cp-2"].files[f"{PKI}/etcd/server.crt"] = b""

    said = operate(cluster)("certificates", "--metrics-file", tmp_path / "m.prom", code=11)

    metrics = (tmp_path / "m.prom").read_text()
    assert "node-1: no connection" in said.err
    assert f'orchestrator_certificates_unread{{context="prod",ca="{cluster.ca_sha256[:8]}"}} 2\n' in metrics
    expires = cluster.machines["cp-1"].pki.certificates(SERVER)[0].expires
    assert f'node="cp-1",path="{SERVER}",subject="kube-apiserver",rotates="false"}} {expires:.0f}\n' in metrics


@pytest.mark.parametrize(
    "words",
    [
        ("--expires-within", "30d", "renew"),
        ("renew", "node-9"),
        ("renew", "--skip-node", "node-9"),
        ("renew", "node-1", "--all"),
        ("renew", "-l", "zone=none"),
        ("renew", "-l", "not a selector"),
        ("renew", "--via", "a b"),
        ("replace-ca", "--only", "kubelet"),
        ("renew", "--accept", "stale-pods"),
        ("replace-ca", "--accept", "unverified"),
    ],
)
def test_bad_input_changes_nothing(operate, words):
    cluster = with_web()

    operate(cluster)("certificates", *words, code=2)

    assert cluster.changes == []


# ---- renew ----------------------------------------------------------------------------------------------------------


def test_control_plane_nodes_are_renewed_in_turn_with_a_detour_and_healthy_workers_are_left_alone(operate):
    cluster = with_web()
    [old] = cluster.machines["cp-1"].pki.certificates(SERVER)

    operate(cluster)(*RENEW)

    [new] = cluster.machines["cp-1"].pki.certificates(SERVER)
    assert restarts(cluster) == ["cp-2", "cp-1"]  # the leader of etcd is last
    assert [cluster.machines[name].pki.detour for name in ("cp-1", "cp-2")] == ["198.18.0.12:6443", "198.18.0.11:6443"]
    assert [days_left(cluster, "cp-2", path) for path in (SERVER, ADMIN_CONF, CLIENT)] == [365, 365, 200]
    assert (new.parsed.subject, list(new.parsed.extensions)) == (old.parsed.subject, list(old.parsed.extensions))
    assert new.parsed.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    assert not new.shares_key_with_any([old])


@pytest.mark.parametrize(("days", "left"), [((-100, 500), 600), ((-100, 3000), 650)])
def test_a_long_lifetime_is_kept_up_to_the_expiry_of_the_ca(operate, days, left):
    cluster = with_web(1, days=days)

    operate(cluster)(*RENEW)

    assert days_left(cluster, "cp-1", SERVER) == left


def test_a_copy_of_admin_conf_gets_the_new_credentials_and_keeps_its_comments_and_a_backup(operate):
    cluster = with_web(1)
    run = operate(cluster)
    before = run.kubeconfig.read_bytes()

    said = run(*RENEW)

    [copy] = run.kubeconfig.parent.glob("config.before-*")
    assert run.kubeconfig.read_bytes() == cluster.machines["cp-1"].files[ADMIN_CONF] != before == copy.read_bytes()
    assert {stat.S_IMODE(path.stat().st_mode) for path in (copy, run.kubeconfig)} == {0o600}
    assert str(run.kubeconfig) in said.err


@pytest.mark.parametrize(("user", "flags"), [("alice", ()), ("kubernetes-admin", ("--no-update-kubeconfig",))])
def test_a_renewal_leaves_other_kubeconfigs_alone(operate, user, flags):
    cluster = with_web(1)
    run, text = operate(cluster), kubeconfig_text(cluster.pki.ca.pem, Pair(user, cluster.pki.ca))
    run.kubeconfig.write_bytes(text)

    run(*RENEW, *flags)

    assert run.kubeconfig.read_bytes() == text


@pytest.mark.parametrize(
    ("flags", "renewed"),
    [
        (("--all",), ["cp-1", "node-1"]),
        (("-l", "!node-role.kubernetes.io/control-plane"), ["node-1"]),
        (("-l", "zone=none", "--allow-empty"), []),
    ],
)
def test_nodes_are_selected_by_label_or_all(operate, flags, renewed):
    cluster = with_web(1, days=(-350, 15))

    operate(cluster)(*RENEW, *flags)

    assert restarts(cluster) == renewed


def test_without_the_api_all_works_and_a_selector_is_refused(operate):
    cluster = with_web(1, days=EXPIRED)
    run = operate(cluster)

    refusal = run(*RENEW, "--via", "cp-1", "-l", "zone!=a", code=20).err
    changes = list(cluster.changes)
    run(*RENEW, "--via", "cp-1", "--all")

    assert ("--selector" in refusal, changes) == (True, [])
    assert restarts(cluster) == ["cp-1", "node-1"]


@pytest.mark.parametrize("command", ["renew", "replace-ca"])
def test_a_dry_run_and_a_run_that_nobody_confirms_change_nothing(operate, command):
    cluster = with_web(1)
    run = operate(cluster)

    run("certificates", command, "--dry-run", code=3)
    run("certificates", command, code=20)

    assert cluster.changes == []
    assert list(run.kubeconfig.parent.glob("config*")) == [run.kubeconfig]


@pytest.mark.parametrize("with_kubeconfig", [True, False])
def test_with_everything_expired_via_finds_all_nodes(operate, with_kubeconfig):
    cluster = with_web(3, days=EXPIRED)
    run = operate(cluster)
    if not with_kubeconfig:
        run.kubeconfig.unlink()

    refusal = run(*RENEW, code=12).err
    run(*RENEW, "--via", "root@cp-2")

    assert "--via" in refusal
    assert sorted(restarts(cluster)) == list(cluster.machines)
    run("certificates", "--expires-within", "300d", "--via", "cp-1")


def test_a_resumed_renewal_also_finds_the_nodes_that_only_the_api_knows(operate):
    cluster = with_web(1, days=EXPIRED)
    run = operate(cluster)
    with pytest.raises(Crash):
        run(*RENEW, "--via", "cp-1", life=Life(Death("effect", 1, "after")))

    run("undo", "last", code=20)
    run("resume", "last")

    assert days_left(cluster, "node-1", CLIENT) == 365


def test_a_named_host_of_another_cluster_is_refused(operate):
    cluster = with_web(1, days=EXPIRED)
    run = operate(cluster)
    run.kubeconfig.write_bytes(with_web(1).machines["cp-1"].files[ADMIN_CONF])

    assert "different cluster" in run(*RENEW, "--via", "cp-1", code=20).err
    assert cluster.changes == []


def test_via_must_be_a_control_plane_node(operate):
    said = operate(with_web(1, days=EXPIRED))(*RENEW, "--via", "node-1", code=20).err

    assert "--via HOST" in said


def test_a_saved_address_that_leads_to_another_node_is_refused(operate):
    cluster = with_web(days=(-1, 1))
    run = operate(cluster)
    run("certificates")
    cluster.pass_time(2 * DAY_S)
    cluster.machines["cp-2"].files = cluster.machines["cp-1"].files

    assert re.search("cp-2 .* cp-1", run(*RENEW, code=11).err)


def test_a_control_plane_that_is_off_has_to_be_skipped_and_a_worker_is_left_out(operate):
    cluster = with_web()
    cluster.machines["cp-2"].cut = cluster.machines["node-1"].cut = True
    run = operate(cluster)

    refusal = run(*RENEW, code=11).err
    said = run(*RENEW, "--skip-node", "cp-2").err

    assert "--skip-node cp-2" in refusal
    assert "orchestrator certificates renew node-1" in said
    assert restarts(cluster) == ["cp-1"]


def test_the_last_api_server_that_serves_does_not_restart(operate):
    cluster = with_web()
    life = Life(each=lambda: cluster.machines["cp-1"].stop_component("kube-apiserver"))

    said = operate(cluster)(*RENEW, life=life, code=20).err

    assert "API server" in said
    assert "orchestrator undo" not in said
    assert restarts(cluster) == []


def without(*paths):
    return lambda host: [host.files.pop(path, None) for path in paths]


def edited(path, old, new):
    return lambda host: path in host.files and host.files.update({path: host.files[path].replace(old, new)})


@pytest.mark.parametrize(
    ("words", "change", "why"),
    [
        (RENEW, without(f"{PKI}/ca.key"), "external CA"),
        (RENEW, without(f"{MANIFESTS}/kube-apiserver.yaml"), "kubeadm"),
        (RENEW, lambda host: vars(host.pki).update(rancher="k3s"), "systemctl restart k3s"),
        (RENEW, lambda host: vars(host).update(ahead_s=-900), "clock"),
        (REPLACE, without(f"{PKI}/ca.key"), "--only etcd,front-proxy,service-accounts"),
        (REPLACE, edited(CONTROLLER_MANAGER, b"root-ca-file=/etc", b"root-ca-file=/opt"), "--root-ca-file"),
        (REPLACE, edited(CA, b"-----BEGIN", Pair("other").pem + b"-----BEGIN"), "self-signed"),
        ((*REPLACE, "--only", "etcd"), without(f"{MANIFESTS}/etcd.yaml"), "static pod"),
    ],
)
def test_what_cannot_be_done_is_refused_with_its_reason(operate, words, change, why):
    cluster = with_web(1)
    for host in cluster.machines.values():
        change(host)

    assert why in unwrapped(operate(cluster)(*words, code=20).err)
    assert cluster.changes == []


def test_certificates_of_an_external_etcd_are_listed_and_stay(operate):
    cluster = with_web(1)
    without(f"{PKI}/etcd/ca.key", f"{MANIFESTS}/etcd.yaml")(cluster.machines["cp-1"])
    run = operate(cluster)

    said = run(*RENEW).err
    run(*REPLACE)

    assert "etcd/server.crt" in said
    assert days_left(cluster, "cp-1", f"{PKI}/etcd/server.crt") == 200


# ---- replace-ca -----------------------------------------------------------------------------------------------------


def test_trust_never_breaks_during_a_replacement_and_no_key_is_recorded(operate, tmp_path):
    cluster, broken = with_web(), set()
    run, before = operate(cluster), files_of(cluster)

    said = run(*REPLACE, life=Life(each=lambda: broken.update(cluster.pki.broken_links()))).err

    assert broken == set()
    assert_replaced(cluster, run, before)
    assert cluster.rollouts == ["shop/Deployment/web"]
    assert all(words in said for words in ("User alice", "shop/ci", "shop/Deployment/web"))
    assert "system:nodes" not in said
    records = "".join([said, *cluster.arguments, *(p.read_text() for p in tmp_path.glob("state/**/*") if p.is_file())])
    assert "PRIVATE KEY" not in records
    assert encoded(b"-----BEGIN EC PRI")[:20] not in records


@pytest.mark.lab_full
@pytest.mark.parametrize("words", [RENEW, REPLACE])
def test_no_files_of_the_restarts_stay_on_the_hosts(operate, words):
    cluster = with_web()

    operate(cluster)(*words)

    assert restarts(cluster)
    assert not any(host.left for host in cluster.machines.values())


@pytest.mark.lab_full
@pytest.mark.parametrize("way", [("resume", "last"), REPLACE], ids=["resume", "again"])
@pytest.mark.parametrize("changes", sample(range(1, 42), lambda number: number // 14))
def test_a_replacement_continues_after_a_kill(operate, changes, way):
    cluster = with_web()
    run, before = operate(cluster), files_of(cluster)
    with pytest.raises(Crash):
        run(*REPLACE, life=Life(Death("effect", changes, "after")))

    run(*way)

    assert_replaced(cluster, run, before)


@pytest.mark.slow
def test_with_keep_old_the_old_ca_cross_signs_the_new_one(operate):
    cluster = with_web()
    run, before = operate(cluster), files_of(cluster)
    [old] = parse_certificates(cluster.pki.ca.pem.decode())

    run(*REPLACE, "--keep-old")
    server, link = cluster.machines["cp-1"].pki.certificates(SERVER)
    replacing = json.loads(run("certificates", "-o", "json").out)["replacing"]
    run(*REPLACE, "--only", "etcd", code=2)
    run(*REPLACE)

    assert server.is_issued_by(link)
    assert link.is_issued_by(old)
    assert replacing == ["cluster", "etcd", "front-proxy", "service-accounts"]
    assert_replaced(cluster, run, before)


@pytest.mark.slow
def test_replacement_reports_its_documented_outcome(operate):
    said = operate(with_web())(*REPLACE, "-o", "json")

    assert json.loads(said.out)["outcome"] == "switched to the new authorities"


@pytest.mark.lab_full
def test_a_superseded_run_changes_nothing(operate):
    cluster = with_web()
    run = operate(cluster)
    with pytest.raises(Crash):
        run(*REPLACE, life=Life(Death("effect", 6, "after")))  # the first three are probe pods
    first = json.loads(run("runs", "-o", "json").out)["runs"][0]["id"]
    run(*REPLACE)
    before = files_of(cluster)

    run("resume", first, code=20)
    assert files_of(cluster) == before


def test_an_expired_ca_is_replaced_at_once(operate):
    cluster = with_web(days=EXPIRED, ca_days=(-3685, -35))
    run, before = operate(cluster), files_of(cluster)
    named = ("--via", "cp-1")

    refusal = run(*RENEW, *named, code=20).err
    run(*REPLACE, *named, "--keep-old", code=20)
    run(*REPLACE, *named)

    assert "certificates replace-ca" in refusal
    assert_replaced(cluster, run, before)


def test_cas_stay_while_the_api_is_down_for_another_reason(operate):
    said = operate(with_web(1, days=EXPIRED))(*REPLACE, "--via", "cp-1", code=20).err

    assert "orchestrator certificates renew" in said


def test_a_personal_certificate_keeps_its_name_and_its_expiry(operate, tmp_path):
    cluster = with_web(1)
    run, alice = operate(cluster), Pair("alice", cluster.pki.ca, days=(-1, 7))
    (tmp_path / "alice.pem").write_bytes(alice.pem + alice.key)
    run.kubeconfig.write_bytes(kubeconfig_text(cluster.pki.ca.pem).replace(CLIENT.encode(), b"alice.pem"))

    run(*REPLACE, "--only", "cluster")

    text = (tmp_path / "alice.pem").read_text()
    [old], [new] = parse_certificates(alice.pem.decode()), parse_certificates(text)
    assert (new.name, new.expires) == (old.name, old.expires)
    assert new.is_issued_by(cluster.machines["cp-1"].pki.certificates(CA)[0])
    assert text.count("BEGIN EC PRIVATE KEY") == 1


@pytest.mark.lab_full
def test_a_rollout_that_hangs_stops_the_run_before_the_old_ca_goes(operate):
    cluster = with_web(1)
    run, life = operate(cluster), Life(then={1: lambda: cluster.refuse_pods("shop", "exceeded quota")})

    said = run(*REPLACE, life=life, code=30).err
    trusted = len(cluster.machines["cp-1"].pki.certificates(CA))
    run(*REPLACE, "--no-restart-pods")

    assert "rollout status Deployment/web -n shop" in said
    assert "exceeded quota" in said
    assert (trusted, len(cluster.machines["cp-1"].pki.certificates(CA))) == (2, 1)


def test_empty_selector_does_not_renew_all_nodes(operate):
    cluster = with_web()

    assert "--selector is empty" in operate(cluster)("certificates", "renew", "--yes", "-l", "", code=2).err
    assert cluster.changes == []


def test_renewal_warns_if_it_cannot_look_for_further_nodes(operate):
    cluster = with_web(1, days=EXPIRED)
    cluster.machines["cp-1"].answers[queries.NODES] = lambda: "@@broken\n request timed out\n"

    assert "cannot list the nodes" in operate(cluster)(*RENEW, "--via", "cp-1").err
