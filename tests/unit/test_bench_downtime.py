"""The downtime that the benchmark of drains measures."""

from lab.bench.downtime import DowntimeRecorder, Outage


def event(name, *, ready=True, **metadata):
    owners = [{"kind": "ReplicaSet", "name": "web"}]
    pod = {
        "metadata": {"namespace": "shop", "name": name, "uid": name, "ownerReferences": owners, **metadata},
        "status": {"conditions": [{"type": "Ready", "status": str(ready)}]},
    }
    return {"type": "MODIFIED", "object": pod}


def test_outage_lasts_from_the_eviction_until_the_replacement_is_ready():
    recorder = DowntimeRecorder()

    recorder.record(event("old"), 0.0)
    recorder.record(event("old", deletionTimestamp="soon"), 1.0)
    recorder.record(event("new", ready=False), 2.0)
    recorder.record(event("new"), 8.0)

    assert recorder.outages == [Outage("shop/ReplicaSet/web", 7.0)]


def test_pod_that_has_left_its_replica_set_still_counts_for_its_workload():
    recorder = DowntimeRecorder()

    recorder.record(event("old"), 0.0)
    recorder.record(event("old", ownerReferences=[]), 1.0)
    recorder.record(event("new"), 8.0)
    recorder.record(event("old", ownerReferences=[], deletionTimestamp="soon"), 9.0)

    assert (recorder.outages, recorder.ready_pods) == ([], 1)
