"""Detached commands over SSH to a server in this process; `tests/hosts` has a real one, `tests/lab` systemd."""

import os
import subprocess
from pathlib import Path

import paramiko
import pytest

from orchestrator.engine.clock import SystemClock
from orchestrator.shell import script
from orchestrator.transport import detached
from orchestrator.transport.detached import Unit, run_detached
from tests.fakes.hosts import HereAsRoot, local, machine, over_ssh, settings
from tests.fakes.sshd import FakeSshd

pytest.register_assert_rewrite("tests.contract.hosts_detached")
from tests.contract.hosts_detached import (  # noqa: E402, F401  the others take long, and are in tests/hosts
    stop,
    test_a_unit_of_another_command_is_refused,
    test_command_interrupted_by_a_reboot_is_not_repeated,
    test_detached_command_returns_its_result_like_any_other,
    test_lost_connection_neither_stops_nor_repeats_the_command,
    test_running_commands_show_up_in_the_host_query,
    test_script_from_another_release_counts_as_the_same_command,
    test_stopped_command_takes_its_children_along_and_has_no_result,
    test_the_same_unit_again_gives_the_same_result_without_another_run,
    test_timeout_kills_the_command_and_is_remembered,
)

LONG_S = 60.0


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with FakeSshd() as made:
        yield made


@pytest.fixture
def host(tmp_path, server):
    paramiko.ECDSAKey.generate().write_private_key_file(tmp_path / "id")
    (tmp_path / "known_hosts").write_text(server.known)
    config = tmp_path / "config"
    files = {"IdentityFile": tmp_path / "id", "UserKnownHostsFile": tmp_path / "known_hosts"}
    config.write_text(settings("node-1", server.port, **files))
    made = over_ssh(config, retry_timeout_s=5.0)
    yield made
    made.close()


@pytest.fixture
def cut(server):
    return server.cut


@pytest.fixture
def unit(tmp_path):
    made = []

    def of(step):
        made.append(Unit("run-1", step, root=str(tmp_path / "root"), systemd=False))
        return made[-1]

    yield of
    for one in made:
        stop(local(), one)


SYSTEMD_RUN = """#!/bin/sh
for script in "$@"; do :; done
env -i PATH="$PATH" setsid sh "$script" < /dev/null > /dev/null 2>&1 &
"""


class Systemd(HereAsRoot):
    """This machine, with a systemd that gives its units an environment of its own."""

    def execute(self, argv, **how):
        return super().execute([word.replace("/run/systemd/system", "/proc") for word in argv], **how)


def test_a_detached_command_has_the_environment_of_a_login_and_leaves_no_copy_of_it(tmp_path, monkeypatch):
    (tmp_path / "systemd-run").write_text(SYSTEMD_RUN)
    (tmp_path / "systemd-run").chmod(0o755)
    for name, value in {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "http_proxy": "http://ann:it's $ecret@198.18.0.1:3128",
        "XDG_RUNTIME_DIR": "/run/user/0",
    }.items():
        monkeypatch.setenv(name, value)
    unit, argv = Unit("run-1", "step", root=str(tmp_path / "root")), ["sh", "-c", 'echo "$http_proxy$XDG_RUNTIME_DIR"']

    done = run_detached(machine(Systemd()), argv, unit=unit, timeout_s=LONG_S, clock=SystemClock())

    assert done.text == "http://ann:it's $ecret@198.18.0.1:3128"
    left = [path for path in (tmp_path / "root").rglob("*") if path.is_file() and b"ecret" in path.read_bytes()]
    assert [path.name for path in left] == ["stdout"]


@pytest.mark.slow
def test_slow_host_responds_in_time_without_new_output(tmp_path):
    (tmp_path / "bin").mkdir()
    slow = tmp_path / "bin" / "sleep"
    slow.write_text(f"#!/bin/sh\necho >> {tmp_path}/looks\nexec /bin/sleep 0.5\n")
    slow.chmod(0o755)
    began = Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19]
    boot = Path("/proc/sys/kernel/random/boot_id").read_text()
    (tmp_path / "started").write_text(f"{os.getpid()} {began} {boot}")

    read = script(detached.__file__, "detached_read.sh")
    argv = ["sh", "-c", read, "sh", str(tmp_path), "0", "0", "9", "2"]
    done = subprocess.run(argv, env={"PATH": f"{tmp_path}/bin:/bin:/usr/bin"}, capture_output=True, check=True)

    assert done.stdout == b"running - 0 0\n"
    assert len((tmp_path / "looks").read_text().splitlines()) <= 5


def test_unit_names_are_safe_for_paths_and_systemd():
    one = Unit("drain-1", "../1/node-1/node.drain; reboot")

    assert one.directory == "/var/lib/orchestrator/drain-1/_1_node-1_node.drain__reboot"
    assert one.name == "orchestrator-drain-1-_1_node-1_node.drain__reboot.service"
    assert len(Unit("r" * 300, "s").name) < 256
