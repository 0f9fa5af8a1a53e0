"""Tell the edits of an addon that is older than kubeadm from the changes of kubeadm's templates. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from orchestrator.maintenance.kubeadm.edits.field_managers import is_set_by_hand
from orchestrator.maintenance.kubeadm.edits.objects import COREDNS_ROLE
from orchestrator.maintenance.kubeadm.edits.settings import COREDNS, KUBE_PROXY, Document, Edit


def find_older(differences: Iterable[Edit], current: Mapping[str, Document]) -> set[str]:
    """Return the objects whose template is unknown, given how the addons differ from what kubeadm writes."""
    images = [each for each in differences if each.name == "image"]
    older = {each.target for each in images}
    if any(each.target == KUBE_PROXY and not is_set_by_hand(each, current[KUBE_PROXY]) for each in images):
        older.add(COREDNS)  # kubeadm upgrades both together, but CoreDNS's image may stay the same
    if COREDNS in older:
        older.add(COREDNS_ROLE)
    return older


def is_from_old_template(difference: Edit, older: Collection[str], current: Mapping[str, Document]) -> bool:
    """Return whether the age of its object explains a difference. `older` is the result of `find_older`."""
    document = current[difference.target]
    if difference.target not in older or not document:
        return False
    return not difference.is_proxy_variable and not is_set_by_hand(difference, document)
