"""Things that go wrong on the simulated cluster while a run is under way."""

UPGRADE, REBOOT = "upgrade apply --to 1.37 --no-try-data --yes", "reboot --all --yes"
SOAK = "--canary 1 --soak 10m"


def when(site, condition, change, delay_s=0.0):
    """Apply the change once, `delay_s` after the condition first holds."""
    site.after(1.0, lambda: site.after(delay_s, change) if condition() else when(site, condition, change, delay_s))


def after_the_reboot(site, node, change):
    when(site, lambda: site.machines[node].boots > 1, change)


def after_the_uncordon(site, node, change, delay_s):
    def wait_for_the_uncordon():
        when(site, lambda: not site.nodes[node].unschedulable, change, delay_s)

    when(site, lambda: site.nodes[node].unschedulable, wait_for_the_uncordon)


def after_the_new_api_server(site, change, delay_s=0.0):
    when(site, lambda: site.kubernetes.startswith("1.37"), change, delay_s)


def crash(site, controller, node=None):
    """Its pods stop being Ready, and new ones never become Ready."""
    controller.ready_after_s = 1e6
    for pod in site.controlled(controller):
        if node in (None, pod.node):
            site.change_pod(pod.key, ready=False, waiting_reason="CrashLoopBackOff")


def restart(site, controller, node=None):
    """Its pods crash once, and are Ready again before anybody looks."""
    for pod in site.controlled(controller):
        if node in (None, pod.node):
            site.change_pod(pod.key, restarts=pod.restarts + 1, crashed=True, ready_since=site.wall())


def cordoned(site):
    """Return the nodes that commands have cordoned so far, in order."""
    return [change[1] for change in site.changes if change[0] == "cordon"]
