"""In which groups `--evict-last` puts the pods of a node."""

from orchestrator.kube.model import MoveRecord, Pod
from orchestrator.maintenance.drain.order import groups


def pod(name, move_record=None, **labels):
    return Pod("shop", name, f"uid-{name}", "n1", "Running", ready=True, labels=labels, move_record=move_record)


def order(pods, *selectors):
    return [[pod.name for pod in group] for group in groups(pods, selectors)]


def test_without_selectors_all_pods_are_one_group():
    assert order([pod("web"), pod("db")]) == [["web", "db"]]


def test_the_other_pods_come_first_then_a_group_for_each_selector():
    pods = [pod("db", app="db"), pod("cache", app="redis"), pod("web", app="web")]

    assert order(pods, "app in (redis,memcached)", "app=none", "app=db") == [["web"], ["cache"], [], ["db"]]


def test_a_pod_that_several_selectors_match_goes_with_the_last_of_them():
    pods = [pod("primary", app="db", role="primary"), pod("replica", app="db")]

    assert order(pods, "app=db", "app=db,role=primary") == [[], ["replica"], ["primary"]]


def test_a_pod_that_has_begun_to_move_is_known_by_the_labels_that_it_had():
    moving = pod("db", MoveRecord("db-5d9c", {"app": "db"}, 1, "run-1", 0.0), app="moved")

    assert order([moving], "app=db") == [[], ["db"]]
