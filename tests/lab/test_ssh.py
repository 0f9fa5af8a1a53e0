"""The way into a node: real sshd, keys that are known before the first connection, and nothing changed on the way."""

import os
import subprocess

import pytest

from lab import ssh
from tests.lab.real import CONTROL_PLANE, WORKER, WORKER2, lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
NODES = (CONTROL_PLANE, WORKER, WORKER2)


def host_keys(cluster):
    """Node -> its keys in known_hosts, as type and key."""
    lines = [line.split() for line in ssh.known_hosts(cluster).read_text().splitlines()]
    return {name: {(kind, key) for names, kind, key in lines if name in names.split(",")} for name in NODES}


@pytest.mark.parametrize("code", [0, 1, 7, 254])
def test_exit_code_of_a_command_is_returned(real, code):
    done = lab("ssh", WORKER, "--", f"exit {code}", code=code)

    assert done.stdout == b""


def test_stdin_and_stdout_pass_through_unchanged(real):
    everything = bytes(range(256)) * 400

    done = lab("ssh", WORKER, "--", "cat", stdin=everything)

    assert done.stdout == everything


def test_arguments_arrive_unchanged(real):
    words = ["two  words", "it's", "$HOME", '"', ""]

    done = lab("ssh", WORKER, "--", "printf", "<%s>\\n", *words)

    assert done.stdout.decode().splitlines() == [f"<{word}>" for word in words]


def test_each_node_has_host_keys_of_its_own(real):
    keys = host_keys(real.cluster)

    assert all(keys.values())
    assert len(set.union(*keys.values())) == sum(map(len, keys.values()))


def test_known_host_keys_match_the_nodes(real):
    shown = real.ssh(WORKER, "cat /etc/ssh/ssh_host_*_key.pub")

    assert {tuple(line.split()[:2]) for line in shown.splitlines()} == host_keys(real.cluster)[WORKER]


def test_node_with_a_changed_host_key_is_refused(real, tmp_path):
    swapped = tmp_path / "known_hosts"
    known = ssh.known_hosts(real.cluster).read_text().splitlines()
    swapped.write_text("".join(f"{WORKER} {line.split(' ', 1)[1]}\n" for line in known if line.startswith(WORKER2)))
    option = f"UserKnownHostsFile={swapped}"

    argv = ["ssh", "-o", option, "-F", str(ssh.config(real.cluster)), WORKER, "true"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False, stdin=subprocess.DEVNULL)

    assert done.returncode == 255
    assert "Host key verification failed" in done.stderr


def test_the_users_own_ssh_and_kubectl_files_are_left_alone(real, tmp_path):
    environ = {**os.environ, "HOME": str(tmp_path), "XDG_CACHE_HOME": str(real.cluster.directory.parents[3])}

    lab("ssh", WORKER, "--", "true", env=environ)

    assert list(tmp_path.rglob("*")) == []


def test_error_for_an_unknown_node_lists_the_existing_ones(real):
    done = lab("ssh", "nobody", "--", "true", code=1)

    assert "error: there is no node nobody" in done.stderr
    assert all(name in done.stderr.partition("hint: nodes are: ")[2] for name in NODES)
