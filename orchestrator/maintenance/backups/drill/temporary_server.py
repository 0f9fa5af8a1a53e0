"""Start a temporary etcd (and API server) from a snapshot, run a script against them, and remove both afterwards."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

lazy from cryptography.hazmat.primitives import serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec

from orchestrator.cluster.connection import Connection
from orchestrator.engine.host import STATE, Host, check_result
from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups import recovery_set
from orchestrator.maintenance.backups.format.contents import find_root, object_keys
from orchestrator.maintenance.backups.offline_etcd import ensure_address_known
from orchestrator.maintenance.backups.repository import VerifiedSnapshot, default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING
from orchestrator.shell import invocation, script

_MIB = 1 << 20
#: The timeouts for the upload of a large snapshot, and for the whole script.
SEND_S = SERVE_S = 1800.0

#: Prints the manifest of the host's API server, even if a run has moved the manifest away.
MANIFEST = script(__file__, "api_server_manifest.sh")
#: Creates the working directory. It retries, because another run may remove the empty parent between the two mkdirs.
_MAKE_DIRECTORY = script(__file__, "make_directory.sh")


@dataclass(frozen=True, slots=True)
class ServerLocation:
    """The machine and the binaries of a temporary server."""

    node: str = ""  # the node whose host and binaries are used. "" is the node where the snapshot was taken
    here: bool = False  # run on this machine instead of a node
    #: Directories on this machine with etcd, etcdctl and etcdutl, and for an API server kube-apiserver and kubectl.
    #: Other binaries come from PATH.
    binary_dirs: tuple[Path, ...] = ()
    #: The EncryptionConfiguration of the snapshot's objects. None means that of the host's API server, even a
    #: stopped one.
    encryption: Path | None = None

    @property
    def where(self) -> str:
        return "this machine" if self.here else self.node

    def connect(self, app: Connection) -> Host:
        return app.local_host() if self.here else app.host(self.node)


def resolve_location(
    app: Connection, location: ServerLocation, copy: VerifiedSnapshot, say: Callable[[str], None]
) -> ServerLocation:
    """Choose the node, and make sure that its address is known."""
    if location.here:
        return replace(location, node="")
    node = location.node or (copy.record.node if copy.record else "")
    if not node:
        raise BadUsage("the snapshot has no record, so its node is unknown", remedy="pass --via HOST, or --here")
    ensure_address_known(app, node, copy.record, say, from_via=bool(location.node))
    return replace(location, node=node)


def server_input(copy: VerifiedSnapshot) -> list[str]:
    """Return the `api_server_input` for serve_api.sh: the snapshot's `--etcd-prefix`, and the CRDs to wait for."""
    etcd_prefix = find_root(copy.path, has_checksum=copy.has_checksum).rstrip("/") or "/"
    crds = object_keys(copy.path, "apiextensions.k8s.io/customresourcedefinitions/", has_checksum=copy.has_checksum)
    return [f"prefix {etcd_prefix}", *(f"definition {crd.name}" for crd in crds)]


def run_on_temporary_server(
    host: Host,
    copy: VerifiedSnapshot,
    location: ServerLocation,
    job_script: str,
    arguments: Sequence[str],
    api_server_input: Sequence[str] | None = None,
) -> str:
    """Start a temporary etcd, run `job_script` against it, and return the output of both, for `sections()`.

    `job_script` must have the header `# Runs after: maintenance/backups/drill/with_etcd.sh`, which prepends the script
    that starts etcd.

    If the script also starts an API server, pass the lines of its standard input as `api_server_input`. The server's
    files are then uploaded too, and the output is kept private, because it may contain Secrets.
    """
    starts_api_server = api_server_input is not None
    files = _api_server_files(host, location) if starts_api_server else {}
    if location.here:
        parent = str(default_directory() / STAGING)
        owner = ""
        sudo = False
    else:
        parent = STATE  # this program's directory on a node
        owner = "root:root"
        sudo = True
    directory = f"{parent}/served-{secrets.token_hex(6)}"
    etcd_memory_bytes = 4 * copy.snapshot.size_bytes + 512 * _MIB
    api_server_memory_bytes = 2 * copy.snapshot.size_bytes + 1024 * _MIB
    argv = invocation(
        job_script,
        directory=directory,
        programs=":".join(map(str, location.binary_dirs)),  # like PATH; "" for the host's own binaries
        trailer="yes" if copy.has_checksum else "no",  # whether the snapshot ends with a checksum
        memory=str(etcd_memory_bytes),
        server_memory=str(api_server_memory_bytes),
        arguments=arguments,
    )
    stdin = "".join(f"{line}\n" for line in api_server_input or ()).encode()
    make_directory = invocation(_MAKE_DIRECTORY, parent=parent, directory=directory)
    check_result(host, host.run(make_directory, timeout_s=30.0, sudo=sudo))
    try:
        host.send(copy.path, f"{directory}/snapshot.db", mode=0o600, owner=owner, timeout_s=SEND_S)
        for name, content in files.items():
            host.write(f"{directory}/{name}", content, mode=0o600, owner=owner, timeout_s=30.0)
        result = host.run(argv, timeout_s=SERVE_S, stdin=stdin, sudo=sudo, private=starts_api_server)
    finally:
        host.run(["rm", "-rf", "--", directory], timeout_s=60.0, sudo=sudo, repeatable=True)
    return result.stdout.decode(errors="replace")


def _api_server_files(host: Host, location: ServerLocation) -> dict[str, bytes]:
    """Return name -> content of the files that api_server.sh expects in its working directory."""
    files = {"accounts.key": _new_key()}
    if location.encryption:
        try:
            files["encryption.yaml"] = location.encryption.read_bytes()
        except OSError as err:
            raise BadUsage(
                f"cannot read {location.encryption}: {err.strerror}",
                remedy="pass the API server's EncryptionConfiguration; the recovery set contains it",
            ) from err
    if not location.binary_dirs:  # the host's own API server binary is used, so its settings apply too
        result = host.run(invocation(MANIFEST), timeout_s=30.0, sudo=not location.here, repeatable=True)
        manifest = check_result(host, result).text
        files["manifest"] = manifest.encode()
        files["keys-at"] = recovery_set.encryption_config_path(manifest).encode()  # the EncryptionConfiguration's path
        files["sockets"] = recovery_set.kms_socket_script(manifest).encode()  # for sed: container paths -> host paths
    return files


def _new_key() -> bytes:
    """Generate a signing key for service account tokens."""
    # Source: kube-apiserver 1.36 reads EC keys only in the traditional format, for flags that also take public keys.
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    )
