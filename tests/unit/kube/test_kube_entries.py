"""Kubeconfigs as people and systems save them: taken as kubectl takes them, or named with what is wrong."""

import base64
import os
import threading

import pytest

from orchestrator.errors import ApiUnreachable, BadUsage
from orchestrator.kube import kubeconfig, kubeconfig_file

TEXT = """\
# of production
current-context: prod
clusters:
- name: east
  cluster: {server: 'https://a:6443', insecure-skip-tls-verify: yes}
contexts:
- name: prod
  context: {cluster: east, user: jo}
users:
- name: jo
  user:
    token: 0123456
"""


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    return tmp_path / "k"


@pytest.mark.parametrize(
    "saved",
    [
        TEXT.encode(),
        b"\xef\xbb\xbf" + TEXT.encode(),
        TEXT.encode("utf-16"),
        TEXT.replace("\n", "\r\n").encode(),
        ("\n\n---\n" + TEXT + "\n...\n").encode(),
        TEXT.replace("prod\nclusters", "old\ncurrent-context: prod\nclusters").encode(),
    ],
    ids=["plain", "byte-order mark", "UTF-16", "line ends of Windows", "document marks", "a key twice"],
)
def test_encoding_and_line_endings_do_not_matter(file, saved):
    file.write_bytes(saved)

    choice = kubeconfig.choose(str(file), None)

    assert (choice.context, choice.cluster, choice.user_entry.token) == ("prod", "east", "0123456")
    assert choice.cluster_entry.insecure_skip_tls_verify


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("users:\n\t- name: jo\n", "line 2: found character that cannot start any token"),
        ("kind: Secret\n", "its kind is Secret"),
        ("users: [{name: jo, user: {Token: hunter2}}]", "Token .*token"),
        ("Users: [{name: jo}]", "Users .*users"),
        ("users: [{name: jo}, {name: jo}]", 'two .*"jo"'),
        ("clusters: [{name: a, cluster: {certificate-authority-data: '***'}}]", "Invalid base64 .*certificate-auth"),
        ("users: [{name: jo, user: {token: !hunter2 x}}]", "line 1: could not determine a constructor for the tag$"),
        (
            "users: [{name: jo, user: {token: [hunter2]}}]",
            r"Expected `str`, got `array` - at `\$.users\[0\].user.token`",
        ),
    ],
)
def test_invalid_kubeconfig_is_reported_without_its_secrets(file, text, why):
    file.write_text(text)

    with pytest.raises(BadUsage, match=f"{file}: .*{why}") as caught:
        kubeconfig.choose(str(file), None)

    assert "hunter2" not in str(caught.value)


def test_unsupported_encoding_is_reported(file):
    file.write_bytes("# für alle\n".encode("latin-1"))

    with pytest.raises(BadUsage, match="UTF-8"):
        kubeconfig.choose(str(file), None)


def test_paths_are_relative_to_the_file_and_tilde_is_literal(file):
    file.write_text(
        "clusters: [{name: a, cluster: {certificate-authority: pki/ca.crt}}]\n"
        "users: [{name: a, user: {tokenFile: ~/t, client-key: /k, exec: {command: ./login}}},"
        " {name: b, user: {exec: {command: login}}}]\n"
    )

    found = kubeconfig_file.read(file)

    user = found.users[0].user
    assert found.clusters[0].cluster.certificate_authority == f"{file.parent}/pki/ca.crt"
    assert (user.token_file, user.client_key) == (f"{file.parent}/~/t", "/k")
    assert [each.user.plugin.command for each in found.users] == [f"{file.parent}/login", "login"]


def test_base64_may_have_line_ends(file):
    wrapped = base64.encodebytes(b"x" * 90).decode().replace("\n", "\n      ")
    file.write_text(f"users:\n- name: jo\n  user:\n    client-key-data: |\n      {wrapped}\n")

    assert kubeconfig_file.read(file).users[0].user.client_key_data == b"x" * 90


def test_a_pipe_is_read_once_and_known_from_then_on(file):
    os.mkfifo(file)
    writer = threading.Thread(target=file.write_text, args=(TEXT,))
    writer.start()

    first, second = (kubeconfig.choose(str(file), None) for _ in range(2))
    writer.join()

    assert first == second
    assert first.user_entry.token == "0123456"


def test_a_directory_is_not_a_kubeconfig(tmp_path, file):
    with pytest.raises(BadUsage, match=f"{tmp_path}: Is a directory"):
        kubeconfig.choose(str(tmp_path), None)


def test_empty_files_count_as_missing(file, monkeypatch):
    file.touch()
    monkeypatch.setenv("KUBECONFIG", f"{file}:/dev/null")

    with pytest.raises(ApiUnreachable, match=f"the kubeconfig {file}, /dev/null is empty"):
        kubeconfig.choose(None, None)


def test_tilde_in_the_environment_is_literal_as_in_kubectl(file, monkeypatch):
    file.write_text(TEXT)
    monkeypatch.setenv("KUBECONFIG", "~/k")

    with pytest.raises(ApiUnreachable, match=r"\(~/k\)") as caught:
        kubeconfig.choose(None, None)

    assert "$HOME" in caught.value.remedy


@pytest.mark.parametrize(
    ("host", "server"), [("10.0.0.1", "https://10.0.0.1:443"), ("fd00::1", "https://[fd00::1]:443")]
)
def test_service_account_is_used_in_a_pod(file, monkeypatch, host, server):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", host)
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")

    choice = kubeconfig.choose(None, None)

    assert (choice.cluster_entry.server, choice.auto_renews_credentials, choice.files) == (server, True, ())
    assert choice.user_entry.token_file == str(kubeconfig.SERVICE_ACCOUNT / "token")


# ---- several files ----------------------------------------------------------------------------------------------


def of_kubeadm(path, context, server, authority):
    """A file of kubeadm, with the context renamed."""
    data = base64.b64encode(authority).decode()
    path.write_text(
        f"clusters: [{{name: kubernetes, cluster: {{server: '{server}', certificate-authority-data: {data}}}}}]\n"
        f"contexts: [{{name: {context}, context: {{cluster: kubernetes, user: admin}}}}]\n"
        "users: [{name: admin, user: {token: x}}]\n"
    )
    return path


@pytest.mark.parametrize("names", [("staging", "prod"), ("prod", "prod")], ids=["renamed", "as kubeadm wrote them"])
def test_ambiguous_context_is_refused(tmp_path, monkeypatch, names):
    first = of_kubeadm(tmp_path / "a", names[0], "https://staging:6443", b"one")
    second = of_kubeadm(tmp_path / "b", names[1], "https://prod:6443", b"two")
    monkeypatch.setenv("KUBECONFIG", f"{first}:{second}")

    with pytest.raises(BadUsage) as caught:
        kubeconfig.choose(None, "prod")

    assert f"https://prod:6443 in {second}" in str(caught.value)
    assert str(first) in str(caught.value)
    assert "https://staging:6443" in str(caught.value)
    assert f"--kubeconfig {second} --context prod" in caught.value.remedy
    assert kubeconfig.choose(str(second), "prod").cluster_entry.server == "https://prod:6443"


def test_the_first_file_may_give_a_cluster_another_address(tmp_path, monkeypatch):
    tunnel = of_kubeadm(tmp_path / "a", "tunnel", "https://127.0.0.1:6443", b"one")
    shared = of_kubeadm(tmp_path / "b", "prod", "https://prod:6443", b"one")
    monkeypatch.setenv("KUBECONFIG", f"{tunnel}:{shared}")

    assert kubeconfig.choose(None, "prod").cluster_entry.server == "https://127.0.0.1:6443"


def test_a_context_without_a_cluster_of_its_own_takes_that_of_another_file(tmp_path, monkeypatch):
    clusters = of_kubeadm(tmp_path / "a", "staging", "https://staging:6443", b"one")
    contexts = tmp_path / "b"
    contexts.write_text("contexts: [{name: mine, context: {cluster: kubernetes, user: admin}}]\n")
    monkeypatch.setenv("KUBECONFIG", f"{clusters}:{contexts}")

    assert kubeconfig.choose(None, "mine").cluster_entry.server == "https://staging:6443"
