"""At least one command line for each command and each shipped playbook, with the result that it must have.

The expected text always comes from the command's own code, never from the argument parser. Commands that work on hosts
get as far as running their first command over SSH; `tests/lab` takes them further.
"""

from dataclasses import dataclass

from tests.install.harness import SSH_ANSWER, STOPPED_RUN

COMPRESSED = "e1-20261218T015824Z-r616"
ENCRYPTED = "e1-20261218T015918Z-r717"


@dataclass(frozen=True, slots=True)
class Case:
    command: str
    arguments: str
    code: int
    text: str  # part of stdout or stderr
    setup: str = ""  # a command line that must succeed first

    @property
    def line(self):
        return f"{self.command} {self.arguments}".strip()


def on_hosts(command, arguments=""):
    return Case(command, f"{arguments} --ssh".strip(), 11, SSH_ANSWER)


def playbook(arguments, last_step):
    return Case("play", f"{arguments} --dry-run", 20, f"{last_step}: its dry run exited with code 11")


EXPORT = "resources export saved"
CASES = (
    Case("status", "", 0, "v1.37.2"),
    Case("status", "-o yaml", 0, "v1.37.2"),
    Case("status", "--contexts missing", 2, "CLUSTER"),
    Case("unmanaged", "", 0, "shop/web-1"),
    Case("doctor", "", 0, "python"),
    Case("forecast", "n1", 0, "shop/web"),
    Case("cordon", "n1", 0, "node/n1 cordoned"),
    Case("uncordon", "e1-worker --force-owner", 0, "node/e1-worker uncordoned"),
    Case("drain", "n1", 0, "node/n1 drained"),
    on_hosts("node add", "new-1 --role worker --dry-run"),
    on_hosts("node remove", "n1 --dry-run"),
    on_hosts("node run", "n1 --command true --dry-run"),
    Case("node lost", "n1 --dry-run", 12, "kubelet of n1"),
    Case("node found", "n1 --dry-run", 3, "node/n1"),
    on_hosts("upgrade plan"),
    on_hosts("upgrade plan", "--strategy replace --machines new-1,new-2"),
    on_hosts("upgrade apply", "--to 1.38 --dry-run"),
    on_hosts("upgrade finish", "--dry-run"),
    on_hosts("upgrade rollback", "cp-1 --dry-run"),
    on_hosts("os-upgrade", "n1 --dry-run"),
    on_hosts("reboot", "n1 --dry-run"),
    on_hosts("cluster stop", "--dry-run"),
    on_hosts("cluster start", "--dry-run"),
    on_hosts("certificates"),
    on_hosts("certificates renew", "--dry-run"),
    on_hosts("certificates replace-ca", "--dry-run"),
    on_hosts("etcd backup"),
    Case("etcd list", "", 0, COMPRESSED),
    Case("etcd verify", f"{ENCRYPTED} --from dest -i key.txt", 0, "373 live"),
    Case("etcd diff", f"{COMPRESSED} {ENCRYPTED} --from dest --from state/orchestrator/snapshots -i key.txt", 0, "717"),
    Case("etcd pin", f"{ENCRYPTED} --from dest --reason audit", 0, "is pinned"),
    Case("etcd prune", "--keep daily=7 --from dest", 0, "daily 1 of 7"),
    on_hosts("etcd drill", f"{COMPRESSED} --node cp-1"),
    on_hosts("etcd extract", f"{COMPRESSED} configmap kube-system/kubeadm-config --node cp-1"),
    on_hosts("etcd restore", f"{COMPRESSED} --dry-run"),
    Case("etcd cleanup", STOPPED_RUN, 2, STOPPED_RUN),
    Case("etcd replace-member", "cp-1 --ssh --dry-run", 20, "cp-1"),
    on_hosts("etcd status"),
    on_hosts("etcd defrag", "--dry-run"),
    on_hosts("etcd disarm", "--dry-run"),
    Case("resources export", "saved", 0, "1 object"),
    Case("resources list", "--from exports", 0, "exports", setup="resources export --to exports"),
    Case("resources diff", "saved saved", 0, "no differences", setup=EXPORT),
    Case("resources restore", "saved --all --dry-run", 3, "restore 2 objects", setup=EXPORT),
    playbook("k3s-upgrade -e version=v1.37.2+k3s1", "node run"),
    playbook("rke2-upgrade -e version=v1.37.2+rke2r1", "node run"),
    playbook("maintenance -e version=1.38", "upgrade apply"),
    playbook("nightly-etcd-backup", "etcd backup"),
    playbook("os-upgrade", "os-upgrade"),
    playbook("reboot-workers -e selector=pool=web", "reboot"),
    playbook("rolling-upgrade -e version=1.38", "upgrade apply"),
    Case("rehearse", "--save saved.json", 0, "3 nodes"),
    Case("rehearse", "upgrade --to 1.38", 2, "needs kind"),
    Case("schedule install", "nightly-etcd-backup --at 02:00 --dry-run", 20, "neither systemd nor cron"),
    Case("schedule manifest", "nightly-etcd-backup --at 02:00 --image orchestrator", 0, "kind: CronJob"),
    Case("schedule alerts", "", 0, "OrchestratorBackupMissed"),
    Case("schedule show", "", 0, ""),
    Case("schedule remove", "never-scheduled", 2, "is not scheduled"),
    Case("runs", "", 0, STOPPED_RUN),
    Case("runs list", "", 0, STOPPED_RUN),
    Case("runs show", STOPPED_RUN, 0, "drain e1-worker"),
    Case("runs follow", STOPPED_RUN, 130, STOPPED_RUN),
    Case("resume", STOPPED_RUN, 0, "drain e1-worker"),
    Case("hold", "", 0, "is on hold"),
    Case("unhold", "", 0, "may continue", setup="hold"),
    Case("continue", "", 0, "may continue", setup="hold"),
    Case("abandon", STOPPED_RUN, 0, "is abandoned"),
    Case("undo", STOPPED_RUN, 0, "node/e1-worker"),
    Case("release", STOPPED_RUN, 0, "node/e1-worker"),
    on_hosts("hosts check", "n1"),
    Case("hosts trust", "n1 --yes", 0, "ecdsa-sha2-nistp256"),
    Case("config init", "new.yaml", 0, "new.yaml"),
    Case("config check", "settings.yaml", 0, "settings.yaml"),
    Case("config show", "settings.yaml", 0, "platform"),
    Case("completion", "bash", 0, "_ORCHESTRATOR_COMPLETE"),
    Case("completion", "zsh", 0, "_ORCHESTRATOR_COMPLETE"),
    Case("completion", "fish", 0, "_ORCHESTRATOR_COMPLETE"),
    Case("version", "", 0, "orchestrator "),
    Case("help", "", 0, "disaster-recovery"),
)
