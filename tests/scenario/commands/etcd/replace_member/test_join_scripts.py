"""How etcd's service is made to join its cluster again, however it is configured: the real scripts."""

import pytest

from tests.fakes.shellhost import ShellHost

DROP_INS = "/etc/systemd/system/etcd.service.d"
JOIN = f"{DROP_INS}/zz-orchestrator-join"
CLUSTER = "a=https://a:2380,b=https://b:2380"
PLACES = {"plan": "replace-1", "data": "/var/lib/etcd", "target": "", "units": "etcd=etcd.service"}
SYSTEMCTL = """
case $* in
  list-units*etcd*) echo etcd.service ;;
  cat*) echo 'ExecStart=COMMAND' ;;
  *=ExecStart*) echo '{ path=/usr/bin/etcd ; argv[]=COMMAND ; ignore_errors=no }' ;;
  *,ExecStart*) echo 'ExecStart={ path=/usr/bin/etcd ; argv[]=COMMAND ; ignore_errors=no }' ;;
esac
"""
URL = "--advertise-client-urls=https://a:2379"


@pytest.mark.parametrize(
    ("flags", "file", "lines"),
    [
        (URL, "env", [f'ETCD_INITIAL_CLUSTER="{CLUSTER}"', "ETCD_INITIAL_CLUSTER_STATE=existing"]),
        (f"{URL} --initial-cluster-state=new", "conf",
         ["ExecStart=",
          f'ExecStart=/usr/bin/etcd {{}} "--initial-cluster={CLUSTER}" --initial-cluster-state=existing']),
        ("--config-file=/etc/etcd.yaml", "yaml",
         ["name: a", f'initial-cluster: "{CLUSTER}"', "initial-cluster-state: existing"]),
    ],
    ids=["variables", "flags", "file"],
)  # fmt: skip
def test_drop_in_overrides_the_member_list_until_it_is_removed(tmp_path, flags, file, lines):
    host = ShellHost(tmp_path, "sync")
    host.program("systemctl", SYSTEMCTL.replace("COMMAND", f"/usr/bin/etcd {flags}"))
    host.write("/etc/etcd.yaml", "advertise-client-urls: https://a:2379\nname: a\ninitial-cluster-state: new\n")
    host.write(f"{DROP_INS}/orchestrator-hold-replace-1.conf")
    before = host.tree()

    done = host.invoke("commands/etcd/replace_member/join_by_unit.sh", cluster=CLUSTER, **PLACES)

    assert done.returncode == 0, done.stderr
    assert host.read(f"{JOIN}.{file}").splitlines()[-len(lines) :] == [line.format(flags) for line in lines]
    host.invoke("commands/etcd/replace_member/remove_join_files.sh", **PLACES)
    assert host.tree() == before
