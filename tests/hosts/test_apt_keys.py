"""The signing key of a repository, renewed for the machine's own apt, with keys of its own gpg."""

import time
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest

from orchestrator.cluster.facts.openpgp import parse_keys
from orchestrator.cluster.facts.packages import parse_available
from orchestrator.commands.upgrade.signing_key.command import add_renewal_steps, find_renewals
from orchestrator.commands.upgrade.signing_key.steps import RenewSigningKey
from orchestrator.engine.plan import Done, Needed, PlanBuilder
from orchestrator.errors import Refused
from orchestrator.kube.versions import parse
from tests.fakes import gnupg
from tests.fakes.apt_scripts import OFFERS
from tests.fakes.apthost import AptHost, publish, repository
from tests.fakes.openpgp import Signer
from tests.fakes.updating import Node, apply

pytestmark = pytest.mark.root

LIST, STANZAS = "/etc/apt/sources.list.d/kubernetes.list", "/etc/apt/sources.list.d/kubernetes.sources"
BINARY, ARMORED, GLOBAL = "/etc/apt/k.gpg", "/etc/apt/k.asc", "/etc/apt/trusted.gpg.d/k.gpg"
STANZA = "# by hand\nTypes: deb\nURIs: {url}\nSigned-By: {key}\nSuites: /\n"
LATER = "2090-06-01"


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Mirrors by signer. Hosts have the copy of the key `known` that expired in 2021."""
    top = tmp_path_factory.mktemp("signed")
    repository(top / "packages", "1.37")
    with gnupg.running() as gpg, ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=top)) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        gpg.make("known", "rsa2048")
        for name in ("successor", "stranger", "docker"):
            gpg.make(name, expires=LATER)
        ended = SimpleNamespace(binary=gpg.export("docker", "known"), text=gpg.export("docker", "known", armored=True))
        gpg.certify("successor", by="known")
        for name in ("stale", "known", "successor", "stranger"):
            place = top / name / "core:/stable:/v1.37/deb"
            place.mkdir(parents=True)
            publish(place, "stable", (top / "packages/Packages").read_text())
            gpg.sign(place, "known" if name == "stale" else name)
            gpg.extend("known", LATER)
        yield SimpleNamespace(gpg=gpg, top=top, ended=ended, server=f"127.0.0.1:{server.server_port}")
        server.shutdown()


def node_with(tmp_path, site, mirror, form="binary", *, url="http://{}"):
    """A node whose copy has expired, and the file that has it."""
    host, url = AptHost(tmp_path / "host"), f"{url.format(site.server)}/{mirror}/core:/stable:/v1.37/deb/"
    path = {"armored": ARMORED, "global": GLOBAL, "inline": STANZAS}.get(form, BINARY)
    (host.root / path[1:]).write_bytes(site.ended.text if form == "armored" else site.ended.binary)
    if form in ("stanza", "inline"):
        inline = "\n" + "\n".join(f" {line or '.'}" for line in site.ended.text.decode().splitlines())
        host.write(STANZAS, STANZA.format(url=url, key=inline if form == "inline" else BINARY))
    else:
        host.write(LIST, f"deb {'' if form == 'global' else f'[arch=amd64 signed-by={path}] '}{url} /\n")
    return Node(host), path


def planned(node, trusted=(), confirm=None):
    offer = parse_available(node.ask("n", OFFERS, "1.37"))
    found = find_renewals(node, {"n": {"1.37": offer}}, trusted, confirm, time.time())
    build = PlanBuilder(plan="u")
    add_renewal_steps(build, found.renewals)
    steps = [step.params for step in build.plan("upgrade", "").steps()]
    notes = [note.text for note in found.notes]
    return SimpleNamespace(before=offer, after=found.packages_after_renewal["n"]["1.37"], steps=steps, notes=notes)


def carry_out(node, steps):
    [params] = steps
    first, second, _ = apply(node, RenewSigningKey(), path=params.path, key=params.key)
    assert (type(first), type(second)) == (Needed, Done)
    assert "W:" not in node.machine.run("apt-get update -o APT::Update::Error-Mode=any 2>&1 || echo W:").stdout


def keys_of(site, node, path):
    content = (node.machine.root / path[1:]).read_bytes()
    if path == STANZAS:
        content = b"\n".join(line.strip(b" .") for line in content.replace(b"Signed-By:", b"").split(b"\n"))
    return site.gpg.expires(content)


@pytest.mark.parametrize(
    "form",
    ["binary", "inline", *(pytest.param(f, marks=pytest.mark.lab_full) for f in ("armored", "stanza", "global"))],
)
def test_expired_key_is_renewed_and_other_keys_stay(tmp_path, site, form):
    node, path = node_with(tmp_path, site, "known", form)
    before = (node.machine.root / path[1:]).read_bytes()

    plan = planned(node)
    unchanged = (node.machine.root / path[1:]).read_bytes()
    carry_out(node, plan.steps)

    assert "EXPKEYSIG" in plan.before.error
    assert (plan.after.error, list(plan.after.versions), unchanged) == ("", [parse("1.37.2")], before)
    [note] = plan.notes
    assert all(part in note for part in ("expired on 2021-06-01", f"expires on {LATER}", path))
    assert keys_of(site, node, path) == {site.gpg.fingerprint(name): 2090 for name in ("known", "docker")}
    assert (node.machine.root / f"{path[1:]}.bak").read_bytes() == before
    again = planned(node)
    assert (again.steps, [LATER in note and "2021" not in note for note in again.notes]) == ([], [True])


@pytest.mark.lab_full
@pytest.mark.parametrize("url", ["http://ann:secret@{}", "file:TOP"])
def test_the_key_comes_from_a_mirror_with_a_password_and_from_a_directory(tmp_path, site, url):
    node, _ = node_with(tmp_path, site, "known", url=url.replace("TOP", str(site.top)))

    carry_out(node, planned(node).steps)

    assert "secret" not in node.ask("n", OFFERS, "1.37")


def test_new_key_must_be_trusted_even_if_the_known_one_has_signed_it(tmp_path, site):
    node, path = node_with(tmp_path, site, "successor")

    with pytest.raises(Refused):
        planned(node)
    carry_out(node, planned(node, trusted=[site.gpg.fingerprint("successor")]).steps)

    assert keys_of(site, node, path).keys() == {site.gpg.fingerprint(name) for name in ("known", "docker", "successor")}


def test_any_other_key_is_refused_until_its_fingerprint_is_trusted(tmp_path, site):
    node, _ = node_with(tmp_path, site, "stranger")
    known, new = map(site.gpg.fingerprint, ("known", "stranger"))

    with pytest.raises(Refused) as refused:
        planned(node, trusted=[known])
    carry_out(node, planned(node, trusted=[new]).steps)

    assert f"{known} (expired on 2021-06-01)" in str(refused.value)
    assert f"{new} (expires on {LATER})" in str(refused.value)
    assert refused.value.with_flags == (f"--trust-key {new}",)


@pytest.mark.lab_full
@pytest.mark.parametrize(("mirror", "form"), [("stale", "binary"), ("successor", "global")])
def test_without_a_key_that_the_host_may_get_the_error_of_apt_stays(tmp_path, site, mirror, form):
    node, _ = node_with(tmp_path, site, mirror, form)

    plan = planned(node)

    assert (plan.steps, plan.after.error) == ([], plan.before.error)
    assert plan.after.error


@pytest.mark.parametrize("algorithm", ["rsa2048", "ed25519", "nistp256", "nistp384"])
def test_the_signatures_of_gpg_are_verified(site, algorithm):
    [key] = parse_keys(site.gpg.make(algorithm, algorithm))

    assert (key.fingerprint, key.is_valid) == (site.gpg.fingerprint(algorithm), True)


def test_gpg_accepts_the_keys_that_other_tests_make(site):
    signer = Signer("made in a test")

    assert site.gpg.expires(signer.key(1_800_000_000)) == {signer.fingerprint: 2027}
