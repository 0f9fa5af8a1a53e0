"""Many kinds of kubeconfig, and what a server sees of each from this tool and from kubectl."""

import json
from dataclasses import dataclass, field
from pathlib import Path

#: A plugin that prints a file's contents, records its input, and counts its calls.
PLUGIN = """
set -f
echo $KUBERNETES_EXEC_INFO >> "$1/told"
status=$(sed "s/N+1/$(wc -l < "$1/told")/" "$1/status")
printf '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": %s}' "$status"
"""


@dataclass(frozen=True)
class Login:
    """One kind of login.

    Attributes:
        user: Its user's entry; `HERE` in it is the kubeconfig's directory.
        cluster: Additional fields of its cluster entry.
        files: Name -> contents.
        environ: Environment variables.
        sees: What the server sees, as `Front.seen` records it.
        asks: What the proxy is asked for.
        http: The server speaks plain http.
    """

    user: dict
    sees: dict
    cluster: dict = field(default_factory=dict)
    files: dict = field(default_factory=dict)
    environ: dict = field(default_factory=dict)
    asks: list = field(default_factory=list)
    http: bool = False


def plugin(**more):
    """The user's entry of the plugin."""
    entry = {"apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "interactiveMode": "Never"}
    return {"exec": {**entry, "args": ["HERE/plugin.sh", "HERE"], **more}}


def bearer(token):
    return {"authorization": [f"Bearer {token}"]}


JO = {"client-certificate": "jo.pem", "client-key": "jo.key"}
GIVEN = {"plugin.sh": PLUGIN, "status": '{"token": "t1"}'}
FAR = {"server": "https://api.example:6443", "tls-server-name": "127.0.0.1"}

LOGINS = {
    "token": Login({"token": "t1"}, bearer("t1")),
    "token in a file, with a line end": Login({"tokenFile": "t"}, bearer("t1"), files={"t": " t1\r\n\n"}),
    "token, and another one in a file": Login({"token": "t1", "tokenFile": "t"}, bearer("t2"), files={"t": "t2\n"}),
    "token, and an empty file": Login({"token": "t1", "tokenFile": "t"}, bearer("t1"), files={"t": "\n"}),
    "password": Login({"username": "jo", "password": "pä:ss"}, {"authorization": ["Basic am86cMOkOnNz"]}),
    "certificate": Login(JO, {"certificate": ["jo"]}),
    "certificate and token": Login({**JO, "token": "t1"}, {"certificate": ["jo"], **bearer("t1")}),
    "server that is its own authority": Login(
        {"token": "t1"}, bearer("t1"), {"certificate-authority": "127.0.0.1.pem"}
    ),
    "nobody": Login({"as": "viewer", **JO}, {"certificate": ["jo"], "impersonate-user": ["viewer"]}),
    "as somebody else": Login(
        {
            "token": "t1", "as": "jürgen", "as-uid": "7", "as-groups": ["a", "b"],
            "as-user-extra": {"example.com/Reason %": ["x", "y"]},
        },
        {
            **bearer("t1"), "impersonate-user": ["jürgen".encode().decode("latin-1")], "impersonate-uid": ["7"],
            "impersonate-group": ["a", "b"], "impersonate-extra-example.com%2freason%20%25": ["x", "y"],
        },
    ),
    "over plain http": Login(
        {"token": "t1", "as": "viewer"}, {"impersonate-user": ["viewer"]}, http=True
    ),
    "plugin": Login(plugin(), bearer("t1"), files=GIVEN),
    "plugin beside a token": Login({**plugin(), "token": "t2"}, bearer("t2"), files=GIVEN),
    "proxy of the cluster": Login(
        {"token": "t1"}, bearer("t1"), {**FAR, "proxy-url": "http://jo:p%20w@PROXY"},
        environ={"NO_PROXY": "*"}, asks=["CONNECT api.example:6443 Basic am86cCB3"],
    ),
    "proxy with TLS": Login(
        {"token": "t1"}, bearer("t1"), {**FAR, "proxy-url": "https://jo:pw@PROXY"},
        asks=["CONNECT api.example:6443 Basic am86cHc="],
    ),
    "SOCKS proxy of the cluster": Login(
        {"token": "t1"}, bearer("t1"), {**FAR, "proxy-url": "socks5://PROXY"}, asks=["SOCKS5 api.example:6443"]
    ),
    "SOCKS proxy with a password": Login(
        {"token": "t1"}, bearer("t1"), {**FAR, "proxy-url": "socks5://jo:pw@PROXY"},
        asks=["SOCKS5 api.example:6443 jo:pw"],
    ),
    "proxy of the cluster, for loopback": Login(
        {"token": "t1"}, bearer("t1"), {"proxy-url": "http://PROXY"}, asks=["CONNECT 127.0.0.1:PORT"]
    ),
    "proxy of the environment": Login(
        {"token": "t1"}, bearer("t1"), FAR, environ={"HTTPS_PROXY": "PROXY"}, asks=["CONNECT api.example:6443"]
    ),
    "SOCKS proxy of the environment": Login(
        {"token": "t1"}, bearer("t1"), FAR, environ={"https_proxy": "socks5://PROXY"}, asks=["SOCKS5 api.example:6443"]
    ),
    "proxy of the environment, for loopback": Login(
        {"token": "t1"}, bearer("t1"), environ={"HTTPS_PROXY": "PROXY", "ALL_PROXY": "socks5://PROXY"}
    ),
}  # fmt: skip


def write(login, directory, certificates, front, proxy):
    """Write the kubeconfig of a login. Return its path and the environment to use it in."""
    certificates.issue("jo")
    for name, text in login.files.items():
        (directory / name).write_text(text)
    address = f"{'http' if login.http else 'https'}://127.0.0.1:{front.port}"
    cluster = {"server": address, "certificate-authority": str(certificates.ca_file), **login.cluster}
    content = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "a",
        "clusters": [{"name": "east", "cluster": cluster}],
        "users": [{"name": "jo", "user": login.user}],
        "contexts": [{"name": "a", "context": {"cluster": "east", "user": "jo"}}],
    }
    text = json.dumps(content).replace("PROXY", f"127.0.0.1:{proxy.port}").replace("HERE", str(directory))
    path = Path(directory) / "kubeconfig"
    path.write_text(text)
    return path, {name: value.replace("PROXY", f"127.0.0.1:{proxy.port}") for name, value in login.environ.items()}
