"""How etcd's service is made to join its cluster again, however it is configured: the real scripts."""

import json
from types import SimpleNamespace

import pytest
import yaml

from orchestrator.commands.etcd.replace_member.steps import JoinByUnit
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
    ],
    ids=["variables", "flags"],
)  # fmt: skip
def test_drop_in_overrides_the_member_list_until_it_is_removed(tmp_path, flags, file, lines):
    host = ShellHost(tmp_path, "sync")
    host.program("systemctl", SYSTEMCTL.replace("COMMAND", f"/usr/bin/etcd {flags}"))
    host.write(f"{DROP_INS}/orchestrator-hold-replace-1.conf")
    before = host.tree()

    done = host.invoke("commands/etcd/replace_member/join_by_unit.sh", cluster=CLUSTER, **PLACES)

    assert done.returncode == 0, done.stderr
    assert host.read(f"{JOIN}.{file}").splitlines()[-len(lines) :] == [line.format(flags) for line in lines]
    host.invoke("commands/etcd/replace_member/remove_join_files.sh", **PLACES)
    assert host.tree() == before


@pytest.mark.parametrize("write", [yaml.safe_dump, json.dumps])
def test_member_with_a_config_file_joins_with_an_edited_copy(tmp_path, write):
    settings = {"advertise-client-urls": "https://a:2379", "name": "a", "initial-cluster-state": "new"}
    host = ShellHost(tmp_path, "sync")
    host.program("systemctl", SYSTEMCTL.replace("COMMAND", "/usr/bin/etcd --config-file=/etc/etcd.yaml"))
    host.write("/etc/etcd.yaml", write(settings), 0o640)
    host.write(f"{DROP_INS}/orchestrator-hold-replace-1.conf")
    before = host.tree()
    params = SimpleNamespace(
        plan=PLACES["plan"], data_dir=PLACES["data"], new_data_dir=PLACES["target"], units=[PLACES["units"]]
    )
    step = SimpleNamespace(node="a", timeout_s=0, params=params)
    facts = SimpleNamespace(member_list=SimpleNamespace(initial_cluster=CLUSTER))

    JoinByUnit().apply(SimpleNamespace(host=host.machine), step, facts, SimpleNamespace(guard=lambda: None))

    joining = {"initial-cluster": CLUSTER, "initial-cluster-state": "existing"}
    assert yaml.safe_load(host.read(f"{JOIN}.yaml")) == settings | joining
    assert host.path(f"{JOIN}.yaml").stat().st_mode & 0o777 == 0o640
    host.invoke("commands/etcd/replace_member/remove_join_files.sh", **PLACES)
    assert host.tree() == before


@pytest.mark.parametrize(
    ("flags", "unit"),
    [(URL, "other.service"), ("--config-file=/etc/etcd.yaml", "etcd.service")],
    ids=["another unit runs etcd", "empty configuration"],
)
def test_service_gets_no_drop_in_that_would_not_make_it_join(tmp_path, flags, unit):
    host = ShellHost(tmp_path, "sync")
    host.program("systemctl", SYSTEMCTL.replace("COMMAND", f"/usr/bin/etcd {flags}"))
    host.write("/etc/etcd.yaml", "advertise-client-urls: https://a:2379\n")
    drop_ins = host.write(f"/etc/systemd/system/{unit}.d/orchestrator-hold-replace-1.conf").parent
    places = PLACES | {"units": f"etcd={unit}"}

    done = host.invoke("commands/etcd/replace_member/join_by_unit.sh", cluster=CLUSTER, **places)

    assert (done.returncode, list(drop_ins.glob("*-join.conf"))) == (8, [])
