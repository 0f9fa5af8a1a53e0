"""Common login shells behind a real server: their noise is not output, and all parse arguments the same way."""

import hashlib
import shlex

import pytest

from lab import host as machine
from lab import sshd
from orchestrator.engine.clock import SystemClock
from orchestrator.errors import HostLacks
from orchestrator.transport.detached import Unit, clean, run_detached
from tests.fakes.hosts import as_oneself

pytestmark = [pytest.mark.sshd, pytest.mark.root]  # the shells come from apt
LONG_S = 60.0
BINARY = bytes(range(256)) * 300
WORDS = ["two  words", "it's", '"', "$HOME", "`id`", "a\nb", "*", "", "-n", "ä", "\\", "\\\\'", "; exit 7", "!x", "%s"]
NOISE = "echo '*** production ***'; echo 'cannot change locale (de_DE.UTF-8)' >&2\n"
#: Shell -> the file of its settings that it reads forevery command.
SETTINGS = {
    "bash": ".bashrc",
    "zsh": ".zshenv",
    "tcsh": ".tcshrc",
    "fish": ".config/fish/config.fish",
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A server whose users get whatever shell a script starts."""
    machine.ensure_tools({shell: shell for shell in SETTINGS})
    made = sshd.create(tmp_path_factory.mktemp("shells") / "sshd")
    with (made.directory / "sshd_config").open("a") as settings:
        settings.write(f"\nForceCommand exec sh {made.directory}/login\n")
    made.start()
    yield made
    made.stop()


@pytest.fixture
def login(server, config, tmp_path):
    """Gives the host with a login shell; SHLVL as it is when sshd starts the shell."""

    def of(shell):
        line = f'exec env SHLVL=0 HOME={shlex.quote(str(tmp_path))} {shell} -c "$SSH_ORIGINAL_COMMAND"\n'
        (server.directory / "login").write_text(line)
        made.append(as_oneself(config))
        return made[-1]

    made = []
    yield of
    for one in made:
        one.close()


@pytest.fixture(params=SETTINGS)
def noisy(request, login, tmp_path):
    """A host whose login shell greets, on both streams."""
    path = tmp_path / SETTINGS[request.param]
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(NOISE if request.param != "tcsh" else "echo '*** production ***'\n")
    return login(request.param)


def test_login_shell_noise_is_kept_out_of_output_and_files(noisy, tmp_path):
    done = noisy.run(["sh", "-c", 'printf "<%s>" "$@"; exit 7', "sh", *WORDS], timeout_s=LONG_S)

    assert (done.rc, done.stderr) == (7, b"")
    assert done.stdout.decode() == "".join(f"<{word}>" for word in WORDS)

    noisy.write(f"{tmp_path}/there", BINARY, mode=0o600, owner="", timeout_s=LONG_S)

    assert noisy.read(f"{tmp_path}/there", timeout_s=LONG_S) == BINARY
    assert noisy.fetch(f"{tmp_path}/there", tmp_path / "here", timeout_s=LONG_S) == hashlib.sha256(BINARY).hexdigest()


def test_a_detached_command_has_its_own_output_only(noisy, tmp_path):
    unit = Unit("run-1", "step", root=str(tmp_path / "root"), systemd=False)

    done = run_detached(noisy, ["printf", "a\nb"], unit=unit, timeout_s=LONG_S, clock=SystemClock())

    assert (done.rc, done.stdout, done.stderr) == (0, b"a\nb", b"")
    clean(noisy, unit)


def test_account_without_a_shell_is_reported(login):
    with pytest.raises(HostLacks, match="This account is currently not available") as caught:
        login("/usr/sbin/nologin").run(["true"], timeout_s=LONG_S)

    assert "getent passwd" in caught.value.remedy
