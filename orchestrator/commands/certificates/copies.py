"""Find the Secrets and ConfigMaps that stop working when an old CA is no longer trusted. Pure.

`replace-ca` only warns about them. An example is a Secret into which someone has copied an etcd client certificate.
"""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Sequence

from orchestrator.cluster.facts.sections import Sections
from orchestrator.commands.certificates.facts import PemCertificate, parse_certificates

#: A replacement updates these itself; see publish.sh.
_PUBLISHED = ("kube-public/ConfigMap/cluster-info", "kube-system/ConfigMap/extension-apiserver-authentication")


def find_copies(answer: Sections, old: PemCertificate, new: PemCertificate | None) -> list[str]:
    """Return the objects in an answer to `COPIES` that depend on the old CA, as `NAMESPACE/KIND/NAME`.

    They contain a certificate that it has issued, or the CA itself without the new one. `new` is None until a
    replacement has created it.
    """
    # The answer has each certificate once, with a number. A `copy` section says which object contains that number.
    certificates = {}
    for section in answer.get("certificate", ()):
        number, encoded = section.fields
        certificates[number] = _parse(encoded)
    contents: dict[str, list[PemCertificate]] = defaultdict(list)
    for section in answer.get("copy", ()):
        number, name = section.fields
        contents[name] += certificates[number]
    return sorted(name for name, held in contents.items() if name not in _PUBLISHED and _depends_on(held, old, new))


def _depends_on(held: Sequence[PemCertificate], old: PemCertificate, new: PemCertificate | None) -> bool:
    cas = [old, new] if new else [old]
    # The old CA has also issued itself and the cross-signed new CA. Their keys tell them from leaf certificates.
    if any(each.is_issued_by(old) and not each.shares_key_with_any(cas) for each in held):
        return True
    has_old_ca = old.shares_key_with_any(held)
    has_new_ca = new is not None and new.shares_key_with_any(held)
    return has_old_ca and not has_new_ca


def _parse(encoded: str) -> tuple[PemCertificate, ...]:
    lines = ["-----BEGIN CERTIFICATE-----", *textwrap.wrap(encoded, 64), "-----END CERTIFICATE-----"]
    return parse_certificates("\n".join(lines))
