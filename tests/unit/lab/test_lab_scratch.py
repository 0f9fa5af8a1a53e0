"""Which hosts a cluster from scratch has, and what is written on them."""

import subprocess

import pytest

from lab.errors import LabError
from lab.request import Request
from lab.scratch import host
from lab.state import Shape


def cluster(shape, form, **more):
    return Request("c", Shape.parse(shape), "1.33.4", (), packages="none", scratch=form, **more).cluster(slot=1)


def names(nodes):
    return [node.name for node in nodes]


def test_control_plane_hosts_are_nodes_and_run_etcd():
    made = cluster("1+1", "services")

    assert names(made.kubelets()) == ["c-control-plane", "c-worker"]
    assert names(made.etcd_hosts()) == ["c-control-plane"]
    assert made.endpoint == "198.18.1.11"


def test_the_hard_way_with_hosts_of_etcd_has_only_workers_as_nodes():
    made = cluster("2+1", "hard-way", own_etcd_hosts=2)

    assert names(made.kubelets()) == ["c-worker"]
    assert names(made.etcd_hosts()) == ["c-etcd", "c-etcd2"]
    assert made.endpoint == "198.18.1.10"


def test_cluster_of_a_different_form_does_not_match_the_request():
    forms = (cluster("1+1", ""), cluster("1+1", "mixed"), cluster("1+1", "mixed", own_etcd_hosts=1))

    assert len({form.asked() for form in forms}) == 3


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"own_etcd_hosts": 1}, "add --from-scratch"),
        ({"scratch": "mixed", "own_etcd_hosts": -1}, "give 0 to 7"),
        ({"scratch": "mixed", "image": "kindest/node:v1.34.3"}, "leave out --image"),
        ({"scratch": "services", "packages": "apt"}, "leave out --packages"),
        ({"scratch": "hard-way", "packages": "none"}, "--shape 1+1"),
    ],
)
def test_invalid_form_is_refused_with_a_remedy(fields, remedy):
    with pytest.raises(LabError) as caught:
        Request("c", Shape(1, 0), "1.33.4", (), **fields)

    assert remedy in caught.value.remedy


def test_files_arrive_as_they_are_and_only_root_reads_keys(tmp_path):
    files = {f"{tmp_path}/a/unit": "ExecStart=x $ARGS \\\n  'y'\n", f"{tmp_path}/key": "-----BEGIN EC PRIVATE KEY-----"}

    subprocess.run(["sh", "-eu"], input=host.write(files), text=True, check=True)

    written = [tmp_path / "a/unit", tmp_path / "key"]
    assert [file.read_text() for file in written] == list(files.values())
    assert [file.stat().st_mode & 0o777 for file in written] == [0o644, 0o600]
