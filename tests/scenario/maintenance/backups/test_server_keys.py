"""Reading an API server's keys: the real scripts."""

import json
import re

import pytest
import yaml

from orchestrator.maintenance.backups.decryption import check, facts
from tests.fakes.encryption import NEW, OLD, SECRET, configuration, encrypted, provider, read_on_host
from tests.fakes.shellhost import ShellHost

STORED = facts.group_stored([(SECRET, encrypted("aescbc", "k1"))])
FILE = configuration(provider("aescbc", k1=OLD))
FLAG = "--encryption-provider-config"


@pytest.fixture
def host(tmp_path):
    return ShellHost(tmp_path / "host")


def manifest(*flags):
    """Of an API server whose container has the host's /srv/keys at /keys."""
    server = {"command": ["kube-apiserver", *flags], "volumeMounts": [{"name": "keys", "mountPath": "/keys"}]}
    volume = {"name": "keys", "hostPath": {"path": "/srv/keys"}}
    return yaml.safe_dump({"spec": {"containers": [server], "volumes": [volume]}})


@pytest.mark.parametrize(
    "text",
    [
        FILE,
        json.dumps(yaml.safe_load(FILE)),
        json.dumps(yaml.safe_load(FILE), indent="\t").replace(OLD, OLD.replace("/", "\\/").replace("+", "\\u002b")),
        yaml.safe_dump(yaml.safe_load(FILE), default_flow_style=True),
        "\ufeff---\n" + FILE.replace("\n", "\r\n"),
        f"# it's {NEW}\n" + FILE.replace(OLD, f"{OLD}  # was {NEW}"),
        FILE.replace(OLD, f"|\n          {OLD[:20]}\n          {OLD[20:]}"),
        FILE.replace(OLD, f"&key '{OLD}'\n      - name: k0\n        secret: *key"),
    ],
    ids=["block", "json", "escapes", "flow", "windows", "comments", "two-lines", "anchor"],
)
def test_no_part_of_a_secret_leaves_the_host(tmp_path, text):
    file = tmp_path / "enc.yaml"
    file.write_bytes(text.encode())
    words = facts.visible_words(STORED)

    answer = read_on_host(file, "salt", *words)

    shown = answer.partition("@@configuration\n")[2]
    assert set(re.findall(r"[\w+/=]+", re.sub(r"hidden\d+", "", shown))) <= set(words)
    assert facts.parse_configuration(re.sub("(?m)^ ", "", shown)).unreadable(STORED) == ()


def problems(host, stored, **options):
    """Return what the API server could not decrypt, and the hints."""
    keys = check.read_server_keys(host, stored, ["cp-1"], **options)["cp-1"]
    texts, hints = facts.summarize({"cp-1": keys.problems})
    return "\n".join(texts), "\n".join(hints)


@pytest.mark.parametrize("flags", [[f"{FLAG}=/keys/enc.yaml"], [FLAG, "/keys/enc.yaml"]])
@pytest.mark.parametrize("directory", ["manifests", "orchestrator-restore-1"])
def test_static_pod_has_the_file_that_its_manifest_mounts(host, flags, directory):
    host.write("/srv/keys/enc.yaml", FILE)
    host.write(f"/etc/kubernetes/{directory}/kube-apiserver.yaml", manifest(*flags))

    servers = check.read_server_keys(host, STORED, ["cp-1"])

    assert (servers["cp-1"].path, servers["cp-1"].problems) == ("/srv/keys/enc.yaml", ())


def test_stopped_service_has_the_file_of_its_unit(host):
    host.write("/srv/keys/enc.yaml", configuration(provider("aescbc", k2=NEW)))
    start = f"{{ path=/bin/kube-apiserver ; argv[]=/bin/kube-apiserver {FLAG}=enc.yaml ; ignore_errors=no }}"
    host.program(
        "systemctl",
        f"""case "$*" in
          list-units*) echo kube-apiserver.service ;;
          *=ExecStart*) echo '{start}' ;;
          *,ExecStart*) echo 'ExecStart={start}' ;;
          *WorkingDirectory*) echo /srv/keys ;;
        esac""",
    )

    _, hint = problems(host, STORED)

    assert all(word in hint for word in ("cp-1", '"k1"', "/srv/keys/enc.yaml"))


def test_missing_file_is_refused(host):
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest(f"{FLAG}=/keys/enc.yaml"))

    text, _ = problems(host, ())

    assert "srv/keys/enc.yaml" in text


def test_given_manifest_counts_instead_of_the_present_one(host):
    host.write("/srv/keys/enc.yaml", FILE)
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", manifest(f"{FLAG}=/keys/enc.yaml"))

    text, _ = problems(host, STORED, manifests={"cp-1": manifest()})

    assert FLAG in text


def test_host_without_an_api_server_is_left_out(host):
    assert check.read_server_keys(host, STORED, ["etcd-1"]) == {}
