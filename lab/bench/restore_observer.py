"""Break two Services after a snapshot, and observe from outside when a restore has repaired them."""

from __future__ import annotations

import json
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

from lab.errors import LabError
from lab.processes import wait_for
from lab.upgrades import application
from lab.upgrades.askers import NodeAsker, Target

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from lab.upgrades.access import Access
    from lab.upgrades.answers import Answers

#: This Service gets a wrong selector. It works again once kube-proxy has read the restored state.
EDITED = application.NAME
#: This Service loses its Deployment. It also needs the kubelets and the controller manager.
DELETED = f"{application.NAME}-2"
#: A Service works from the first of this many successful requests in a row.
STREAK = 10
INTERVAL_S = 0.5
_TIMEOUT_S = 300


class ServiceObserver:
    """Sends requests to both Services from every node."""

    def __init__(self, access: Access, clients: dict[str, NodeAsker]) -> None:
        self._access = access
        self._clients = clients

    def break_services(self) -> None:
        """Make both Services fail on every node."""
        namespace = f"--namespace={application.NAMESPACE}"
        patch = json.dumps({"spec": {"selector": {"app": "nothing"}}})
        self._access.kubectl(namespace, "patch", "service", EDITED, "--type=merge", f"--patch={patch}")
        self._access.kubectl(namespace, "delete", "deployment", DELETED, "--cascade=foreground")

        def all_fail() -> bool:
            return not any(one.right for answers in self._read().values() for one in answers.each[-STREAK:])

        wait_for("both Services to fail", all_fail, timeout_s=_TIMEOUT_S, pause_s=1.0, remedy="see kube-proxy's log")

    def wait_until_working(self, since: float) -> dict[tuple[str, str], float]:
        """Return, by Service and node, how many seconds after `since` the Service began to work."""
        delays: dict[tuple[str, str], float] = {}

        def all_work() -> bool:
            for key, answers in self._read().items():
                if (at := works_from(answers.after(since))) is not None:
                    delays[key] = at - since
            return len(delays) == len(self._clients) * len((EDITED, DELETED))

        # The times come from the clients' logs, so a long pause costs no accuracy.
        wait_for("both Services to work", all_work, timeout_s=_TIMEOUT_S, pause_s=5.0, remedy="see kube-proxy's log")
        return delays

    def _read(self) -> dict[tuple[str, str], Answers]:
        logs = {}
        for node, client in self._clients.items():
            for service, answers in client.so_far().items():
                logs[service, node] = answers
        return logs


@contextmanager
def observed_services(access: Access) -> Iterator[ServiceObserver]:
    """Deploy both Services, and observe them while the context lasts. They work when it begins."""
    app = application.deploy(access, replicas=2, needed=0, hook=False, copies=2, anywhere=not access.workers())
    addresses = {EDITED: app.address, DELETED: app.others[0]}
    targets = [Target(name, address, application.PORT, "/", application.CONTENT) for name, address in addresses.items()]
    with ExitStack() as stack:
        clients = {}
        for node in (*access.control_planes(), *access.workers()):
            client = NodeAsker(access, node.name, targets, every_s=INTERVAL_S, timeout_s=2.0)
            client.start()
            stack.callback(client.stop)
            clients[node.name] = client
        observer = ServiceObserver(access, clients)
        observer.wait_until_working(since=0.0)
        yield observer


def works_from(answers: Answers) -> float | None:
    """Return when the first streak of successful requests began; None if there is none yet."""
    streak = []
    for answer in answers.each:
        if answer.right:
            streak.append(answer)
        else:
            streak.clear()
        if len(streak) == STREAK:
            return streak[0].asked_at
    return None


def first_stop(api_servers: Iterable[Answers]) -> float:
    """Return when the first API server stopped. Only each one's longest outage counts, not a stray failure."""
    stops = []
    for answers in api_servers:
        if not answers.outages:
            raise LabError("an API server never stopped during the restore", remedy="see the tool's output")
        began_at, _ = max(answers.outages, key=lambda outage: outage[1])
        stops.append(began_at)
    return min(stops)
