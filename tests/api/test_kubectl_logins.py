"""The real kubectl with the kubeconfigs of `tests/scenario/kube/test_http_logins.py`: a server sees the same user."""

import json
import os
import subprocess

import pytest

from lab import programs
from orchestrator.errors import BadUsage
from orchestrator.kube import kubeconfig_file
from orchestrator.kube.session import connect
from tests.conftest import API_VERSION
from tests.fakes.certificates import Certificates
from tests.fakes.front import Front, Proxy
from tests.fakes.logins import GIVEN, LOGINS, Login, bearer, plugin, write

pytestmark = pytest.mark.api


@pytest.fixture(scope="module")
def kubectl():
    return programs.kubectl(API_VERSION)


@pytest.fixture
def asking(kubectl, tmp_path):
    """Runs kubectl with a login; gives what it said, and what the server and the proxy were asked."""

    def ran(login, *words, refused=()):
        certificates = Certificates(tmp_path)
        with Front(None if login.http else certificates) as front, Proxy(front.port, certificates) as proxy:
            front.refused.update(refused)
            path, environ = write(login, tmp_path, certificates, front, proxy)
            done = subprocess.run(
                [kubectl, f"--kubeconfig={path}", *words], capture_output=True, text=True, check=False,
                stdin=subprocess.DEVNULL, env={"PATH": os.environ["PATH"], "HOME": str(tmp_path), **environ},
            )  # fmt: skip
            return done, front, proxy

    return ran


@pytest.mark.parametrize("login", LOGINS.values(), ids=LOGINS)
def test_kubectl_authenticates_as_the_same_user(asking, login):
    done, front, proxy = asking(login, "get", "--raw=/version")

    assert (done.returncode, done.stderr) == (0, "")
    assert front.seen == [login.sees]
    assert proxy.asked == [each.replace("PORT", str(front.port)) for each in login.asks]


def test_kubectl_reruns_a_plugin_after_a_401(asking, tmp_path):
    login = Login(plugin(), {}, files={**GIVEN, "status": '{"token": "tN+1"}'})

    _, front, _ = asking(login, "get", "nodes", refused=["Bearer t1"])

    assert front.seen[0] == bearer("t1")
    assert front.seen[-1] == bearer("t2")


@pytest.mark.parametrize("version", ["v1", "v1beta1"])
@pytest.mark.parametrize("wants", [True, False], ids=["with the cluster", "without it"])
def test_kubectl_passes_the_same_info_to_a_plugin(asking, tmp_path, version, wants):
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "x"}}
    cluster = {"tls-server-name": "127.0.0.1", "proxy-url": "http://PROXY", "extensions": [extension] if wants else []}
    entry = plugin(apiVersion=f"client.authentication.k8s.io/{version}", provideClusterInfo=wants)
    files = {**GIVEN, "plugin.sh": GIVEN["plugin.sh"].replace("io/v1", f"io/{version}")}

    asking(Login(entry, {}, cluster, files), "get", "--raw=/version")
    connect(str(tmp_path / "kubeconfig"), None)

    kubectls, ours = (json.loads(line) for line in (tmp_path / "told").read_text().splitlines())
    assert ours == kubectls


TEXT = "current-context: a\nusers:\n- name: jo\n  user: {token: abc}\ncontexts:\n- name: a\n  context: {user: jo}\n"
FORMS = {
    "plain": TEXT.encode(),
    "byte-order mark": b"\xef\xbb\xbf" + TEXT.encode(),
    "UTF-16": TEXT.encode("utf-16"),
    "UTF-16 without a mark": TEXT.encode("utf-16-le"),
    "line ends of Windows": TEXT.replace("\n", "\r\n").encode(),
    "Latin-1": f"# für alle\n{TEXT}".encode("latin-1"),
    "tab before a field": TEXT.replace("  user", "\tuser").encode(),
    "tab behind a value": TEXT.replace("abc}", "abc}\t").encode(),
    "a field twice": f"current-context: b\n{TEXT}".encode(),
    "a user twice": TEXT.replace("contexts", "- name: jo\ncontexts").encode(),
    "two documents": f"{TEXT}---\ncurrent-context: b\n".encode(),
    "a name that is no text": TEXT.replace("jo", "no").encode(),
    "another kind": f"kind: Pod\napiVersion: v1\n{TEXT}".encode(),
    "nothing": b"",
}


@pytest.mark.parametrize("saved", FORMS.values(), ids=FORMS)
def test_kubectl_accepts_and_rejects_the_same_files(kubectl, tmp_path, saved):
    path = tmp_path / "kubeconfig"
    path.write_bytes(saved)

    done = subprocess.run(
        [kubectl, f"--kubeconfig={path}", "config", "view", "-o=jsonpath={.current-context}"], check=False,
        capture_output=True, text=True, env={"HOME": str(tmp_path)},
    )  # fmt: skip
    try:
        ours = kubeconfig_file.read(path).current_context
    except BadUsage:
        ours = None

    assert ours == (None if done.returncode else done.stdout)
