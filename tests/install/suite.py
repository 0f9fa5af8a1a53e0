"""The tests that every installation must pass. A test module inherits them and provides the `installed` fixture."""

import json
import os
import pty
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

from orchestrator.commands.help.manual import pages
from tests.fakes import wire
from tests.fakes.front import Proxy
from tests.fakes.server import ok, said
from tests.install.cases import CASES, ENCRYPTED
from tests.install.harness import s3_bucket


class InstalledProgram:
    @pytest.mark.parametrize("case", CASES, ids=lambda case: case.line)
    def test_command(self, installed, home, case):
        if case.setup:
            prepared = installed.run(case.setup, home)
            assert prepared.code == 0, prepared.output

        result = installed.run(case.line, home)

        assert result.code == case.code, result.output
        assert case.text in result.output
        assert "error: unexpected" not in result.stderr
        assert "Warning: " not in result.stderr

    def test_modules_come_from_the_wheel(self, installed, home):
        found = installed.execute("python", "-c", "import orchestrator; print(orchestrator.__file__)", home=home)

        assert Path(found.stdout.strip()).is_relative_to(installed.binaries.parent)

    def test_entry_points(self, installed, home):
        version = installed.execute("orchestrator", "--version", home=home)
        plugin = installed.execute("kubectl-orchestrator", "drain", "--help", home=home)
        completion = installed.execute("kubectl_complete-orchestrator", "dra", home=home)

        assert (version.code, version.stdout.split()[0]) == (0, "orchestrator")
        assert plugin.stdout.startswith("Usage: kubectl orchestrator drain ")
        assert completion.stdout == "drain\n"

    def test_documentation_is_included(self, installed, home):
        assert installed.run("help disaster-recovery", home).stdout.startswith(pages()["disaster-recovery"].title)

    @pytest.mark.parametrize(
        ("line", "text"),
        [
            ("drain n1 --kubeconfig none", "none"),
            ("drain n1 --ignore-daemonset", "--ignore-daemonsets"),
            ("drain n1 --grace-period soon", "--grace-period"),
            ("etcd verify", "orchestrator etcd verify --help"),
            ("etcd bakup", "backup"),
        ],
    )
    def test_usage_error_exits_with_code_2(self, installed, home, line, text):
        result = installed.run(line, home)

        assert (result.code, result.stdout) == (2, "")
        assert text in result.stderr

    def test_flag_overrides_environment_which_overrides_settings_file(self, installed, home):
        (home.path / "own.yaml").write_text("owner: from-file\n")

        installed.run("cordon cp-1 --config own.yaml", home)
        home.environment["ORCHESTRATOR_OWNER"] = "from-environment"
        installed.run("cordon n1 --config own.yaml", home)
        installed.run("uncordon e1-worker --force-owner", home)
        installed.run("cordon e1-worker --config own.yaml --owner from-flag", home)

        records = (node["metadata"]["annotations"]["kube-orchestrator.io/cordon"] for node in home.api.nodes.values())
        assert [json.loads(record)["owner"] for record in records] == ["from-file", "from-environment", "from-flag"]

    def test_structlog_writes_json_events(self, installed, home):
        result = installed.run("cordon n1 --log-format json", home)

        events = [json.loads(line)["event"] for line in result.stderr.splitlines()]
        assert result.code == 0
        assert "run.finished" in events

    def test_rich_draws_progress_on_a_terminal(self, installed, home):
        home.environment["TERM"] = "xterm"
        controller, terminal = pty.openpty()

        with ThreadPoolExecutor(1) as pool:
            screen = pool.submit(read_terminal, controller)
            try:
                result = installed.run("drain n1", home, terminal=os.ttyname(terminal))
            finally:
                os.close(terminal)

        assert result.code == 0, screen.result()
        assert b"\x1b[?25l" in screen.result()  # the live table hides the cursor

    def test_tenacity_retries_a_failed_request(self, installed, home):
        home.api.on("GET", "/api/v1/nodes/n1", said(503, "restarting"), ok(wire.node("n1")))

        result = installed.run("cordon n1", home)

        assert result.code == 0, result.output
        assert len(home.api.asked("GET", "/api/v1/nodes/n1")) > 1

    def test_pysocks_reaches_the_api_server_through_a_proxy(self, installed, home):
        kubeconfig = Path(home.environment["KUBECONFIG"])
        content = json.loads(kubeconfig.read_text())
        port = int(home.api.url.rpartition(":")[2])

        with Proxy(port) as proxy:
            content["clusters"][0]["cluster"]["proxy-url"] = f"socks5://127.0.0.1:{proxy.port}"
            kubeconfig.write_text(json.dumps(content))
            result = installed.run("unmanaged", home)

        assert result.code == 0, result.output
        assert f"SOCKS5 127.0.0.1:{port}" in proxy.asked

    def test_obstore_reads_and_writes_a_bucket_with_a_private_ca(self, installed, home):
        objects = {file.name: file.read_bytes() for file in (home.path / "dest").iterdir()}

        with s3_bucket(home.certificates, objects) as url:
            verified = installed.run(f"etcd verify {ENCRYPTED} --from '{url}' -i key.txt", home)
            pinned = installed.run(f"etcd pin {ENCRYPTED} --from '{url}' --reason audit", home)

        assert verified.code == 0, verified.output
        assert pinned.code == 0, pinned.output
        assert json.loads(objects[f"{ENCRYPTED}.json"])["pin"] == "audit"

    def test_pyrage_and_cryptography_encrypt_an_export_to_an_ssh_key(self, installed, home):
        key = Ed25519PrivateKey.generate()
        recipient = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
        identity = home.path / "identity.pem"
        identity.touch(mode=0o600)
        identity.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))

        exported = installed.run(f"resources export --to exports --recipient '{recipient}'", home)
        [archive] = (home.path / "exports").rglob("*.age")
        compared = installed.run(f"resources diff {archive} --live -i {identity}", home)

        assert exported.code == 0, exported.output
        assert compared.code == 0, compared.output


def read_terminal(controller):
    """Read until the other side is closed, which Linux reports as an error."""
    screen = b""
    with os.fdopen(controller, "rb", buffering=0) as device, suppress(OSError):
        while piece := device.read(4096):
            screen += piece
    return screen
