"""How a host is reached by the user's own settings, each held against what `ssh -G` says of them."""

import os
import pwd
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestrator.errors import BadUsage
from orchestrator.transport.config import SshConfig
from orchestrator.transport.settings import account_home

NODE, ADDRESS = "cp-1", "10.0.0.5"
#: Who logs in unless the settings name a user.
ME = pwd.getpwuid(os.getuid()).pw_name


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / ".ssh").mkdir()
    return tmp_path


def saved(text):
    path = Path("~/.ssh/config").expanduser()
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return path


def route(text, alias=NODE, address="", **more):
    return SshConfig(saved(text), None).route(alias, address, **more)


def hop(text, alias=NODE, address="", **more):
    return route(text, alias, address, **more)[-1]


def ssh_says(path, name):
    """What the real ssh makes of a file, as a hop is shown."""
    shown = subprocess.run(["ssh", "-T", "-G", "-F", path, name], capture_output=True, text=True, check=True).stdout
    seen = dict(line.split(" ", 1) for line in shown.splitlines() if " " in line)
    port = "" if seen["port"] == "22" else f":{seen['port']}"
    return f"{seen['user']}@{seen['hostname']}{port}"


# ---- one node, many files ---------------------------------------------------------------------------------------

#: A file -> how cp-1, which the cluster has at 10.0.0.5, is reached.
BY_NAME = {
    "Host cp-1\n User bob": "bob@10.0.0.5",
    "Host cp-*\n Port 2222": f"{ME}@10.0.0.5:2222",
    "Host cp-?\n Port 2222": f"{ME}@10.0.0.5:2222",
    "Host=cp-1\nUser=bob": "bob@10.0.0.5",
    "Host\tcp-1\n\tUser\tbob": "bob@10.0.0.5",
    'Host "cp-1"\n User "bob"': "bob@10.0.0.5",
    "HOST cp-1\n USER bob\n pOrT 23": "bob@10.0.0.5:23",
    "Host cp-1 # bob's box\n User bob": "bob@10.0.0.5",
    "Host cp-1\n Port 2222 # why\n ConnectTimeout 5s": f"{ME}@10.0.0.5:2222",
    "Host * !cp-1\n User bob": f"{ME}@10.0.0.5",
    "Host !cp-1 *\n User bob\nHost *\n Port 23": f"{ME}@10.0.0.5:23",
    "Host cp-1\n User ann\nHost cp-1\n User bob\n Port 23": "ann@10.0.0.5:23",
    "Host cp-1\n User ann\nHost 10.0.*\n User bob\n Port 23": "ann@10.0.0.5",
    "Host cp-1\n HostName n1.example\n User bob": "bob@n1.example",
    "Host cp-1\n HostName %h.example": f"{ME}@cp-1.example",
    "HostName %h.example\nMatch host *.example\n User bob": "bob@cp-1.example",
    "Match host cp-1\n User bob": "bob@10.0.0.5",
    "Match Host cp-1\n User bob": "bob@10.0.0.5",
    "Match host cp-9,cp-1\n User bob": "bob@10.0.0.5",
    f"Match originalhost cp-* user {ME}\n Port 23": f"{ME}@10.0.0.5:23",
    "Match host cp-1 exec true\n Port 23": f"{ME}@10.0.0.5:23",
    "Match host cp-1 exec false\n Port 23": f"{ME}@10.0.0.5",
    'Match host "!cp-1,*"\n User bob': f"{ME}@10.0.0.5",
    "Match !host cp-1\n User bob": f"{ME}@10.0.0.5",
    "Match final all\n GSSAPIAuthentication yes\nHost cp-1\n User bob": "bob@10.0.0.5",
    "Match final host cp-1\n User bob": "bob@10.0.0.5",
    "Include ~/elsewhere\nInclude {home}/more\nHost *\n User me": "from-more@10.0.0.5:7",
    "Host github.com\n Include {home}/more\nHost cp-1\n User bob": "bob@10.0.0.5",
    "Host cp-9\n Include\t{home}/more\n User ann\nHost cp-1\n User bob": "bob@10.0.0.5",
    "Host cp-1\r\n User bob\r\n Port 23\r\n": "bob@10.0.0.5:23",
    "\n\n  # mine\n\t\nHost cp-1\n\n    User bob  \n": "bob@10.0.0.5",
    "IgnoreUnknown UseKeychain\nUseKeychain yes\nHost cp-1\n User bob": "bob@10.0.0.5",
}
BY_ADDRESS = {
    "": f"{ME}@10.0.0.5",
    "User me\nPort 23": "me@10.0.0.5:23",
    "Host *\n User me": "me@10.0.0.5",
    "Host ?*\n User me": "me@10.0.0.5",
    "Host 10.0.*\n User core\nHost *\n User me": "core@10.0.0.5",
    "Host 10.0.* !10.0.0.5\n User core": f"{ME}@10.0.0.5",
    "Host * !10.0.0.5\n User core": f"{ME}@10.0.0.5",
    "Host *.*.*.*\n User core": "core@10.0.0.5",
    "Host other-*\n User bob\nHost 10.0.0.5\n Port 23": f"{ME}@10.0.0.5:23",
    "Match Host other-*\n User bob\n Port 2222": f"{ME}@10.0.0.5",
    "Match host 10.0.*\n User core": "core@10.0.0.5",
    "Match host * exec true\n User bob": "bob@10.0.0.5",
    "Match !host bastion\n User bob": "bob@10.0.0.5",
    "Match all\n User bob": "bob@10.0.0.5",
    "Match final all\n GSSAPIAuthentication yes\n User bob": "bob@10.0.0.5",
    "CanonicalizeHostname yes\nUser bob": "bob@10.0.0.5",
    "Host 10.0.*\n HostName gate.example\n Port 23": f"{ME}@gate.example:23",
    "LogLevel QUIET\nHost 10.0.*\n User core": "core@10.0.0.5",
}


@pytest.mark.parametrize(
    ("asked", "text", "expected"),
    [(NODE, *case) for case in BY_NAME.items()] + [(ADDRESS, *case) for case in BY_ADDRESS.items()],
)
def test_a_node_is_reached_as_ssh_reaches_its_name_or_else_its_address(home, asked, text, expected):
    (home / "more").write_text("Host cp-1\n User from-more\n Port 7\n")
    path = saved(text.replace("{home}", str(home)))

    found = SshConfig(path, None).route(NODE, ADDRESS)[-1]

    assert str(found) == expected
    assert str(found) == ssh_says(path, asked).replace(f"@{NODE}", f"@{ADDRESS}", 1).replace(
        f"{ADDRESS}.example", f"{NODE}.example"
    )


@pytest.mark.parametrize(
    "text",
    [
        "Port many",
        "Host cp-1\n Port 70000",
        "Host 'a",
        "Foo bar",
        "Host cp-1\n Foo bar\n Baz x",
        b"\xef\xbb\xbfHost cp-1\n User bob",
        "Host cp-1\n User bob".encode("utf-16"),
        "ProxyJump a:b:c",
        "Match nonsense x",
        "Include {home}/.ssh/config",
    ],
)
def test_what_ssh_refuses_is_refused_in_one_line_with_sshs_own_words(home, text):
    path = saved(text.replace("{home}", str(home)) if isinstance(text, str) else text)
    refused = subprocess.run(["ssh", "-T", "-G", "-F", path, NODE], capture_output=True, check=False)

    with pytest.raises(BadUsage) as caught:
        SshConfig(path, None).route(NODE, ADDRESS)

    (first, *_) = refused.stderr.decode(errors="surrogateescape").splitlines()
    assert refused.returncode != 0
    assert first in str(caught.value)
    assert "\n" not in str(caught.value)


# ---- settings ---------------------------------------------------------------------------------------------------


def test_full_path_in_the_accounts_directory_ignores_home(home):
    """Of settings, ssh expands `~` by the account and not by $HOME."""
    with tempfile.NamedTemporaryFile(dir=account_home()) as own:
        found = hop(f"UserKnownHostsFile {own.name} ~/.ssh/known_hosts\n")

    assert found.known_files[:2] == (Path(own.name), home / ".ssh" / "known_hosts")


def test_home_may_be_inside_the_accounts_directory(monkeypatch):
    config = SshConfig(saved("IdentityFile ~/.ssh/key\n"), None)
    monkeypatch.setenv("HOME", str(account_home() / "ci"))

    assert config.route(NODE)[-1].key_files == (account_home() / "ci/.ssh/key",)


def test_without_settings_opensshs_defaults_hold(home):
    found = hop("")

    assert (found.address, found.port, found.known_hosts_name) == (NODE, 22, NODE)
    assert {home / ".ssh/id_rsa", home / ".ssh/id_ed25519"} < set(found.key_files)
    assert found.known_files[:2] == (home / ".ssh/known_hosts", home / ".ssh/known_hosts2")
    assert found.file_for_new_keys == home / ".ssh/known_hosts"
    assert (found.agent, found.identities_only, found.hash_names, found.proxy_command) == ("", False, False, "")
    assert (found.revoked_keys, found.certificate_files) == (None, ())


def test_what_a_node_is_called_in_known_hosts_can_be_set():
    assert hop("Host *\n HostKeyAlias Vault\n Port 2222\n").known_hosts_name == "vault"
    assert hop("Port 2222\n", address="fd00::5").known_hosts_name == "[fd00::5]:2222"


def test_every_setting_is_read(home, monkeypatch):
    monkeypatch.setenv("MY_AGENT", "/run/agent")
    monkeypatch.setenv("KEYS", "/keys")
    text = (
        'Host cp-1\n  IdentityFile "~/my key"\n  IdentityFile ${KEYS}/%n-%r-%p\n  IdentitiesOnly yes\n'
        '  IdentityAgent $MY_AGENT\n  UserKnownHostsFile "~/a b" ~/more-hosts\n  GlobalKnownHostsFile none\n'
        "  HashKnownHosts yes\n  ConnectTimeout 3\n  RevokedHostKeys ~/revoked\n  CertificateFile ~/%h-cert.pub\n"
    )

    found = hop(text, address=ADDRESS)

    assert found.key_files == (home / "my key", Path(f"/keys/cp-1-{ME}-22"))
    assert (found.identities_only, found.agent, found.hash_names, found.connect_s) == (True, "/run/agent", True, 3.0)
    assert (found.known_files, found.file_for_new_keys) == ((home / "a b", home / "more-hosts"), home / "a b")
    assert (found.revoked_keys, found.certificate_files) == (home / "revoked", (home / f"{ADDRESS}-cert.pub",))


def test_new_keys_never_go_into_the_system_known_hosts_file():
    found = hop("UserKnownHostsFile none\nGlobalKnownHostsFile /etc/ssh/ssh_known_hosts\n")

    assert found.file_for_new_keys is None
    assert Path("/etc/ssh/ssh_known_hosts") in found.known_files


@pytest.mark.parametrize(
    ("setting", "expected"),
    [("none", ""), ("SSH_AUTH_SOCK", "/run/default"), ("/run/own", "/run/own"), (None, "/run/default")],
)
def test_the_agent_is_the_one_that_is_set(setting, expected, monkeypatch):
    monkeypatch.setenv("SSH_AUTH_SOCK", "/run/default")

    assert hop(f"IdentityAgent {setting}\n" if setting else "").agent == expected


def test_user_and_port_can_be_given_with_the_host():
    found = hop("Match user ann\n Port 7\n IdentityFile /ann\nUser me\n", user="ann")

    assert (str(found), found.key_files) == ("ann@cp-1:7", (Path("/ann"),))
    assert hop("Port 7\n", port=9).port == 9


def test_further_addresses_of_a_node_are_there_for_when_the_first_does_not_answer():
    found = hop("ProxyCommand nc %h %p\n", address=ADDRESS, fallback_addresses=("fd00::5",))

    assert (found.address, found.fallback.address, found.fallback.fallback) == (ADDRESS, "fd00::5", None)
    assert (found.known_hosts_name, found.fallback.known_hosts_name) == (ADDRESS, ADDRESS)
    assert found.fallback.proxy_command == "nc fd00::5 22"
    assert hop("Host cp-1\n HostName n1\n", address=ADDRESS, fallback_addresses=("fd00::5",)).fallback is None


WRITTEN_BY_TOOLS = {
    "vagrant": (
        (
            "Host cp-1\n  HostName 127.0.0.1\n  User vagrant\n  Port 2222\n  UserKnownHostsFile /dev/null\n"
            '  StrictHostKeyChecking no\n  IdentityFile "/my vms/key"\n  IdentitiesOnly yes\n  LogLevel FATAL\n'
        ),
        ("vagrant@127.0.0.1:2222", "[127.0.0.1]:2222", "/my vms/key", "/dev/null"),
    ),
    "gcloud": (
        (
            "Host cp-1\n    HostName 192.0.2.3\n    IdentityFile /g/key\n    UserKnownHostsFile=/g/known\n"
            "    HostKeyAlias=compute.123\n    IdentitiesOnly=yes\n    CheckHostIP=no\n"
        ),
        (f"{ME}@192.0.2.3", "compute.123", "/g/key", "/g/known"),
    ),
    "terraform": (
        "Host 10.*\n\tUser core\n\tIdentityFile /t/key\n\tStrictHostKeyChecking no\n\tUserKnownHostsFile /dev/null\n",
        ("core@10.0.0.5", "10.0.0.5", "/t/key", "/dev/null"),
    ),
}


@pytest.mark.parametrize("tool", WRITTEN_BY_TOOLS)
def test_files_that_tools_write_are_understood(tool):
    text, expected = WRITTEN_BY_TOOLS[tool]

    found = hop(text, address=ADDRESS)

    assert (str(found), found.known_hosts_name, str(found.key_files[0]), str(found.file_for_new_keys)) == expected


def test_an_agents_path_may_have_spaces(home):
    found = hop('IdentityAgent "~/Group Containers/1password/agent.sock"\n')

    assert found.agent == f"{home}/Group Containers/1password/agent.sock"


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("", f"ssh -v {ME}@10.0.0.5"),
        ("Host cp-1\n Port 23\n", f"ssh -v -p 23 -o HostName=10.0.0.5 {ME}@cp-1"),
        ("Host cp-1\n HostName n1\n User corp\\\\ann\n", "ssh -v 'corp\\ann@cp-1'"),
    ],
)
def test_debug_command_uses_the_same_route(text, command):
    assert hop(text, address=ADDRESS).debug_command == command


# ---- ways -------------------------------------------------------------------------------------------------------


def test_jumps_are_followed_in_order_each_with_its_own_settings():
    text = "Host cp-*\n ProxyJump first,ann@second:2200\nHost first\n User f\n ProxyJump outer\nHost second\n Port 99\n"

    way = route(text)

    assert [h.alias for h in way] == ["outer", "first", "second", "cp-1"]
    assert (way[1].user, way[2].user, way[2].port) == ("f", "ann", 2200)


def test_a_jump_may_be_written_as_an_address_or_be_none():
    assert [h.alias for h in route("Host *-1\n ProxyJump ann@[::1]:2200\n")] == ["::1", "cp-1"]
    assert len(route("Host cp-1\n ProxyJump none\nHost *\n ProxyJump first\n")) == 1
    assert len(route("Host cp-1\n ProxyJump none\nHost 10.*\n ProxyJump first\n", address=ADDRESS)) == 1


def test_jump_host_loop_is_refused():
    with pytest.raises(BadUsage, match="ProxyJump"):
        route("Host a\n ProxyJump b\nHost b\n ProxyJump a\nHost cp-1\n ProxyJump a\n")


def test_a_proxy_command_gets_the_address_that_is_connected_to():
    by_address = "Host 10.*\n ProxyCommand ssh -W %h:%p gate %n\n"

    assert hop(by_address, address=ADDRESS).proxy_command == f"ssh -W {ADDRESS}:22 gate {ADDRESS}"
    assert hop(by_address.replace("10.*", NODE), address=ADDRESS).proxy_command == f"ssh -W {ADDRESS}:22 gate {NODE}"
    assert hop("ProxyCommand nc -X 5 %h %p %n %r %%\nHostName n1\n").proxy_command == f"nc -X 5 n1 22 cp-1 {ME} %"
    assert hop("ProxyCommand none\n").proxy_command == ""


def test_a_proxy_command_that_passes_a_descriptor_is_refused():
    with pytest.raises(BadUsage, match="ProxyUseFdpass"):
        hop("ProxyCommand x\nProxyUseFdpass yes\n")


@pytest.mark.parametrize("text", ["HostName -oProxyCommand=x\n", "User a;b\n"])
def test_names_that_a_shell_would_read_are_refused(text):
    with pytest.raises(BadUsage, match="invalid host"):
        hop(text)
    with pytest.raises(BadUsage, match="invalid host name"):
        hop("ProxyCommand nc %h\n", alias="$(reboot)")


# ---- where the settings are -------------------------------------------------------------------------------------


def test_the_systems_settings_come_last(home):
    system = home / "ssh_config"
    system.write_text("User other\nPort 7\nMatch final all\n GSSAPIAuthentication yes\n")

    found = SshConfig(saved("Host cp-1\n User me\n"), system).route(NODE)[-1]

    assert (found.user, found.port) == ("me", 7)


def test_files_need_not_be_there(home):
    assert str(SshConfig(home / "none", None).route(NODE)[-1]) == f"{ME}@cp-1"
    assert str(SshConfig(home / "none", home / "none").route(NODE)[-1]) == f"{ME}@cp-1"


def counting(home):
    """An ssh that notes how often it is started."""
    program = home / "ssh"
    program.write_text(f'#!/bin/sh\necho x >> {home}/started\nexec ssh "$@"\n')
    program.chmod(0o755)
    return str(program), lambda: len((home / "started").read_text().split())


def test_ssh_is_asked_once_for_a_host_and_once_for_the_jump_of_many(home):
    program, started = counting(home)
    config = SshConfig(saved("Host cp-*\n ProxyJump gate\n"), None, program=program)
    config.route("gate")

    with ThreadPoolExecutor(4) as pool:
        ways = list(pool.map(lambda n: config.route(f"cp-{n}", f"10.0.0.{n}"), range(8)))

    assert {len(way) for way in ways} == {2}
    assert started() == 9


def test_without_an_ssh_binary_a_simpler_parser_reads_them_and_that_is_reported_once(home):
    said = []
    text = "Host 10.0.*\n User core\nHost cp-9\n Port 9\nHost cp-2 !cp-1\n Port 7\nMatch host cp-7\n Port 5\n"
    config = SshConfig(saved(text), None, program="no-such-ssh", log=said.append)

    assert str(config.route(NODE, ADDRESS)[-1]) == f"{ME}@10.0.0.5"
    assert str(config.route("cp-9", "10.0.0.9")[-1]).endswith("@10.0.0.9:9")
    assert str(config.route("cp-3", "10.0.0.3")[-1]) == "core@10.0.0.3"
    assert config.route("cp-3", "10.0.0.3")[-1].file_for_new_keys == home / ".ssh/known_hosts"
    assert str(config.route("x", user="ann", port=8)[-1]) == "ann@x:8"
    (line,) = said
    assert "no-such-ssh" in line


@pytest.mark.parametrize(("text", "message"), [("Match final all\n User x\n", "Match"), ("Port 22 # why", "Port")])
def test_what_the_simpler_parser_cannot_read_is_refused(text, message):
    config = SshConfig(saved(text), None, program="no-such-ssh", log=lambda _: None)

    with pytest.raises(BadUsage, match=message):
        config.route(NODE)
