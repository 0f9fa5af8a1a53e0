"""Rules for all scripts that run on hosts."""

import re
from pathlib import Path

import orchestrator
from orchestrator.cluster.facts.layout import HostLayout

ROOT = Path(orchestrator.__file__).parent
#: These find the layout, or look for leftovers in the default place too, or install a new host with the defaults.
MAY_NAME_DEFAULTS = (
    "cluster/facts/layout.sh",
    "cluster/facts/describe_layout.sh",
    "cluster/facts/authorities.sh",
    "commands/certificates/describe_host.sh",
    "maintenance/machines/remove/list_left.sh",
    "maintenance/machines/add/",
    "commands/etcd/rebuild/",
    "maintenance/components/occupied.sh",
)


def scripts_matching(pattern):
    found = set()
    for path in ROOT.rglob("*.sh"):
        code = [line for line in path.read_text().splitlines() if not line.lstrip().startswith("#")]
        if any(re.search(pattern, line) for line in code):
            found.add(str(path.relative_to(ROOT)))
    return found


def test_scripts_do_not_assume_kubeadms_default_paths():
    default = HostLayout()
    paths = "|".join(map(re.escape, (default.pki, default.kubelet_config, default.containerd_config)))

    assert [name for name in scripts_matching(paths) if not name.startswith(MAY_NAME_DEFAULTS)] == []


def test_no_script_waits_for_every_file_system():
    """A plain `sync` hangs on a network mount whose server is down, and with uutils so does `sync FILE`."""
    assert scripts_matching(r"(^|[;&|({ ])sync(?! -[df])( |;|$)") == {"commands/cluster/power_off.sh"}  # it has to
