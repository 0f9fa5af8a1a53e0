"""What is quoted from the log of a static pod."""

import json
import os

import pytest

from orchestrator.cluster.facts import pod_logs
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.sections import sections
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

STARTING = "I0114 02:00:01.000001       1 options.go:249] external host was not specified"
FAILED = 'E0114 02:00:01.000002       1 run.go:72] "command failed" err="open /etc/keys.yaml: no such file"'
UNREADABLE = (
    "E0114 02:00:02.000003       1 cacher.go:482] cacher (secrets): unexpected ListAndWatch error: "
    "failed to list *core.Secret: no matching key was found; reinitializing..."
)
ETCD_FATAL = json.dumps({"level": "fatal", "ts": "02:00", "msg": "no WAL", "error": "locked"}, separators=(",", ":"))


def cri(*lines):
    return "".join(f"2027-01-14T02:00:01.1Z stderr F {line}\n" for line in lines)


def answer(heading, log):
    return sections(f"@@{heading}\n" + "".join(f" {line}\n" for line in log.splitlines()))


@pytest.mark.parametrize(
    ("log", "quoted"),
    [
        (cri(STARTING, FAILED, ""), "open /etc/keys.yaml: no such file"),
        (cri("Error: unknown flag: --colour", "", "Usage:", "  etcd [flags]"), "Error: unknown flag: --colour"),
        (cri(STARTING, "panic: no space", "goroutine 1 [running]:", "\tmain.go:31 +0x13"), "panic: no space"),
        (cri(FAILED, STARTING), "external host was not specified"),
        (cri("exec format error"), "exec format error"),
        (cri("7"), "7"),
        (cri(ETCD_FATAL), "no WAL: locked"),
        (json.dumps({"log": f"{FAILED}\n", "stream": "stderr"}), "open /etc/keys.yaml: no such file"),
        (cri("Error: cannot reach https://me:secret@etcd"), "Error: cannot reach https://me:***@etcd"),
    ],
)
def test_crash_is_described_by_the_last_words_in_the_log(log, quoted):
    assert pod_logs.crashes(answer("crashed etcd", log)) == [f"etcd exited: {quoted}"]


def test_component_that_has_not_started_yet_is_not_a_crash():
    assert pod_logs.crashes(answer("crashed etcd", "")) == []


@pytest.mark.parametrize(
    ("log", "causes"),
    [(cri(UNREADABLE, STARTING), ["failed to list *core.Secret: no matching key was found"]), (cri(FAILED), [])],
)
def test_objects_that_the_api_server_cannot_read_are_quoted(log, causes):
    assert pod_logs.unreadable_objects(answer("server-log", log)) == causes


def test_only_the_newest_recent_log_of_a_component_with_a_manifest_is_read(tmp_path):
    host = ShellHost(tmp_path / "host")
    for name in ("kube-apiserver", "kube-scheduler"):
        host.write(f"/etc/kubernetes/manifests/{name}.yaml")

    def log(name, file, line, age_s):
        path = host.write(f"/var/log/pods/kube-system_{name}-cp-1_{file}/{name}/0.log", cri(STARTING, line))
        os.utime(path, (path.stat().st_mtime - age_s,) * 2)

    log("kube-apiserver", "a", "Error: new", 0)
    log("kube-apiserver", "b", "Error: before the manifest changed", 60)
    log("kube-scheduler", "a", "Error: yesterday", 86400)
    log("etcd", "a", "Error: stopped on purpose", 0)

    assert pod_logs.crashes(sections(host.do(pod_logs.CRASHES.script))) == ["kube-apiserver exited: Error: new"]
    assert host.do(scripts.using("cluster/facts/pod_logs.sh", "last_log_line kube-apiserver")) == "Error: new\n"
    for kubelet_started, crashes in (("-1 hour", 1), ("+1 hour", 0)):
        host.program("systemctl", f"date -u -d '{kubelet_started}' '+%a %F %T UTC'")
        assert len(pod_logs.crashes(sections(host.do(pod_logs.CRASHES.script)))) == crashes


@pytest.mark.parametrize(
    ("parts", "problem"),
    [
        (f"@@crashed kube-apiserver\n {FAILED}", "kube-apiserver exited: open /etc/keys.yaml: no such file"),
        (f"@@failing\n etcd\n@@crashed etcd\n {ETCD_FATAL}", "not ready (failing: etcd); etcd exited: no WAL: locked"),
    ],
)
def test_api_query_quotes_the_crash(parts, problem):
    assert parse_api(f"@@broken readyz\n connection refused\n{parts}") == (problem, None)


@pytest.mark.parametrize(
    ("log", "error"),
    [
        ("I0104 03:06:37.1 1 server.go:1] started", ""),
        (
            "E0104 03:06:37.1 1 a.go:1] old\nE0104 03:06:38.1 1 a.go:1] no route\nI0104 03:06:39.1 1 a.go:1] retry",
            "no route",
        ),
        ('E0104 03:06:37.1 1 a.go:1] "Failed to watch" err="dial tcp: refused" type="Node"', "dial tcp: refused"),
    ],
)
def test_last_error_of_a_running_component(log, error):
    assert pod_logs.last_error(log) == error


def test_only_components_that_ended_themselves_have_a_fatal_error():
    answer = f"@@crashed kube-apiserver\n {FAILED}\n@@crashed kube-scheduler\n {STARTING}\n"

    errors = pod_logs.fatal_errors(sections(answer))

    assert list(errors) == ["kube-apiserver"]
    assert "open /etc/keys.yaml: no such file" in errors["kube-apiserver"]
