"""Forecast what happens when all backends of an admission webhook are down. Pure."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.kube.model import Pod, Webhook
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.drain.forecast.lookup import NAMESPACE_NAME, Lookup
from orchestrator.maintenance.drain.forecast.verdicts import as_blocked
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of


def with_webhooks(lookup: Lookup, impact: PodImpact, pod: Pod) -> PodImpact:
    """Add the effect of the outage if the workload serves an admission webhook."""
    fail_closed = [each for each in lookup.webhooks.get(workload_key_of(pod), ()) if each.fails_closed]
    if not fail_closed:
        return impact
    remedy = "run its pods on several nodes, and give it a PDB"
    # A webhook that has to admit its own backend's new pod is a deadlock.
    may_match = [webhook for webhook in fail_closed if _may_intercept(lookup, webhook, pod)]
    known_to_match = [webhook for webhook in may_match if not needs_unread_labels(lookup, webhook.namespaces)]
    for webhook in known_to_match:
        if not webhook.conditional:  # the forecast cannot evaluate matchConditions
            why = f"it is the only backend of webhook {webhook.name}, which has to admit its new pod"
            return as_blocked(impact, why, remedy)
    if may_match and not impact.needs_acceptance:
        likeliest = known_to_match[0] if known_to_match else may_match[0]
        why = f"it is the only backend of webhook {likeliest.name}, which may have to admit its new pod"
        return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=remedy)
    return replace(impact, why=f"{impact.why}; webhook {fail_closed[0].name} rejects new pods during that time")


def _may_intercept(lookup: Lookup, webhook: Webhook, pod: Pod) -> bool:
    """Return whether the webhook's selectors match the pod. Namespace labels that could not be read might."""
    namespace_matches = webhook.namespaces.holds(lookup.namespace_labels(pod.namespace))
    return webhook.pods.holds(pod.labels) and (namespace_matches or needs_unread_labels(lookup, webhook.namespaces))


def needs_unread_labels(lookup: Lookup, selector: Selector | None) -> bool:
    """Return whether a selector of namespaces asks for labels that could not be read."""
    keys = selector.keys if selector else set()
    return "namespaces" in lookup.facts.unread and bool(keys - {NAMESPACE_NAME})
