"""Each operation of lab/support.py on each imitation: it passes, or it is refused before anything changes."""

import json
from contextlib import ExitStack

import pytest

from lab import aptsite, readdress, support
from lab.state import IMITATIONS
from tests.lab import imitation_cases
from tests.lab.imitating import imitation, machine_with_kind
from tests.lab.imitation_cases import CASES, REFUSED, RefusedUpFrontError
from tests.lab.imitation_traits import TRAITS
from tests.lab.upgrading import NEW, RETRY_TIMEOUT_S

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


class ReplaceableSite:
    """The cluster that the tests of one imitation share. After a failure, the next test gets a new one."""

    def __init__(self, like, tmp_path_factory):
        self.like = like
        self.saved = tmp_path_factory.mktemp("saved") / "prod.json"
        self._tmp_path_factory = tmp_path_factory
        self._stack = ExitStack()
        self._site = None

    def get(self):
        if self._site is None:
            site = self._stack.enter_context(imitation(self.like, self._tmp_path_factory.mktemp(self.like)))
            imitation_cases.deploy_application(site)
            site.command("rehearse", "--save", str(self.saved))
            self._site = site
        return self._site

    def remove(self):
        self._site = None
        self._stack.close()


@pytest.fixture(scope="module", params=IMITATIONS)
def shared(request, tmp_path_factory):
    site = ReplaceableSite(request.param, tmp_path_factory)
    yield site
    site.remove()


@pytest.fixture
def site(shared, request):
    failures = request.session.testsfailed
    yield shared.get()
    if request.session.testsfailed > failures:
        shared.remove()


def test_imitation_has_the_traits_of_the_original(shared, site):
    TRAITS[shared.like](site)


@pytest.mark.parametrize("operation", CASES)
def test_operation_passes_or_is_refused_up_front(shared, site, operation):
    refusal = support.REFUSALS.get((shared.like, operation))

    if refusal is None:
        CASES[operation](site)
    else:
        with pytest.raises(RefusedUpFrontError, match=refusal.evidence):
            CASES[operation](site)


def test_rehearsal_upgrades_a_copy_of_the_cluster(shared, tmp_path):
    refusal = support.REFUSALS.get((shared.like, "rehearse"))
    if not shared.saved.exists():
        shared.get()
    shared.remove()  # one cluster at a time

    with machine_with_kind(tmp_path) as command:
        source = ("--saved", str(shared.saved), "--packages", aptsite.url("{minor}"))
        words = ("rehearse", "upgrade", "--to", NEW, *source, "-o", "json")
        done = command(*words, code=REFUSED if refusal else 0, timeout_s=2 * RETRY_TIMEOUT_S)

    if refusal:
        assert refusal.evidence in done.stderr
        assert "kindest/node" not in done.stderr
    else:
        result = json.loads(done.stdout)
        assert (result["ok"], result["wrong"]) == (True, [])


def test_kind_works_after_its_control_plane_node_gets_a_new_address(tmp_path):
    with imitation("kind", tmp_path, name="new-address") as site:
        imitation_cases.deploy_application(site)
        plane = site.access.control_planes()[0]

        moved = readdress.restart_with_new_address(site.real.cluster, plane)
        site.real.until_served()
        imitation_cases.assert_working(site)

        etcd_names = "openssl x509 -noout -ext subjectAltName -in /etc/kubernetes/pki/etcd/server.crt"
        assert moved.address not in site.access.ssh(site.plane, etcd_names)
        for operation in ("status", "backup", "restore-api-up", "renew"):
            CASES[operation](site)
        site.command("upgrade", "plan", "--to", NEW, imitation_cases.files_flag(site))
