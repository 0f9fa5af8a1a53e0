"""`forecast --from` reads a saved file correctly, or reports what is missing."""

import copy
import gzip
import json
import os
import subprocess
import sys
import time

import pytest
import yaml

from orchestrator.cli.main import main
from orchestrator.commands.forecast.saved import read_files
from orchestrator.maintenance.exports import read_content
from orchestrator.maintenance.exports.files import ExportWriter
from tests.fakes import manifests as m

WEBHOOKS = "admissionregistration.k8s.io/v1"


def cluster(*more):
    """A complete cluster. The PDB of `db` blocks a drain of n1."""
    nodes = [m.node("n1"), m.node("n2"), m.node("n3")]
    workloads = [m.deployment("web", "n1", "n2", annotations={"owner": "Zoë"}), m.stateful_set("db", "n1")]
    return copy.deepcopy(m.flat([*nodes, *workloads, m.budget("db", 1, of=1), *more]))


def without(*unwanted, objects=None):
    """The cluster without some kinds or names."""
    return [each for each in objects or cluster() if not {each["kind"], each["metadata"]["name"]} & {*unwanted}]


def find(objects, kind):
    return next(each for each in objects if each["kind"] == kind)


def as_list(objects):
    return {"apiVersion": "v1", "items": objects, "kind": "List"}


def as_json(objects):
    return json.dumps(as_list(objects), indent=2, ensure_ascii=False)


def as_yaml(objects):
    return yaml.safe_dump(json.loads(as_json(objects)))


def json_lines(documents):
    return "".join(f"{json.dumps(each)}\n" for each in documents)


def empty_list(kind, api_version):
    return json.dumps({"apiVersion": api_version, "kind": f"{kind}List", "items": []})


def raw_lists(objects):
    """The responses of `kubectl get --raw`, whose items have no kind."""
    lists = {}
    for each in objects:
        response = {"apiVersion": each["apiVersion"], "kind": f"{each['kind']}List", "items": []}
        item = {key: value for key, value in each.items() if key not in ("apiVersion", "kind")}
        lists.setdefault(each["kind"], response)["items"].append(item)
    return list(lists.values())


@pytest.fixture
def run(capsys):
    """Return the JSON forecast for n1, or the error message."""

    def run(*sources, flags=()):
        with pytest.raises(SystemExit) as exited:
            main(["forecast", "n1", "-o", "json", *flags, *(f"--from={source}" for source in sources)])
        out, err = capsys.readouterr()
        return out + err if exited.value.code == 2 else json.loads(out)

    return run


@pytest.fixture
def forecast(run, tmp_path):
    """Like `run`, with the contents of the files."""

    def forecast(*contents, flags=()):
        paths = [tmp_path / f"saved-{number}" for number in range(len(contents))]
        for path, content in zip(paths, contents, strict=True):
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        return run(*paths, flags=flags)

    return forecast


@pytest.fixture
def expected(forecast):
    found = forecast(as_json(cluster()))
    assert (found["stops"], found["notes"]) == (True, [])
    return found


FORMS = {
    "raw": lambda objects: json_lines(raw_lists(objects)),
    "array": json.dumps,
    "yaml array": yaml.safe_dump,
    "json lines": json_lines,
    "gzip": lambda objects: gzip.compress(as_json(objects).encode()),
    "windows-1252": lambda objects: as_json(objects).encode("cp1252"),
    "utf-16 without bom": lambda objects: as_json(objects).encode("utf-16-le"),
    "appended with boms": lambda objects: as_json(objects[:5]).encode("utf-16") + as_json(objects[5:]).encode("utf-16"),
    "appended yaml": lambda objects: as_yaml(objects[-1:]) + as_yaml(objects[:-1]),
    "watch": lambda objects: json_lines({"type": "ADDED", "object": each} for each in objects),
    "warning": lambda objects: f"Warning: v1 Endpoints is deprecated\n{as_json(objects)}",
    "dump with logs": lambda objects: (
        f"{as_json(objects)}\n==== START logs for container c of pod a/b ====\n"
        "{ not JSON==== END logs for container c of pod a/b ====\n"
    ),
    "nulls": lambda objects: as_json(objects).replace('"type": "Ready"', '"type": "Ready", "reason": null'),
}


@pytest.mark.parametrize("form", FORMS)
def test_every_form_gives_the_same_forecast(forecast, expected, form):
    assert forecast(FORMS[form](cluster())) == expected


def test_deleted_objects_of_a_watch_are_removed(forecast, expected):
    pod = m.pod("shell", "n1")
    events = [{"type": kind, "object": pod} for kind in ("ADDED", "DELETED")]
    bookmark = {"type": "BOOKMARK", "object": {"kind": "Pod", "metadata": {"resourceVersion": "1"}}}

    assert forecast(as_json(cluster()), json_lines([*events, bookmark])) == expected


@pytest.mark.parametrize("value", ["1.10", "yes", "012", "5e3", "2026-01-01"])
def test_unquoted_label_values_keep_their_text(forecast, expected, value):
    text = as_yaml(cluster()).replace("app: db", f"app: {value}", 1).replace("app: db", f"app: '{value}'")

    assert forecast(text) == expected


@pytest.mark.parametrize("value", [7, True])
def test_json_numbers_and_booleans_match_label_values(forecast, expected, value):
    objects = cluster()
    find(objects, "PodDisruptionBudget")["spec"]["selector"] = m.among("app", value)

    assert forecast(as_json(objects).replace('"app": "db"', f'"app": "{json.dumps(value)}"')) == expected


@pytest.mark.parametrize("time_of_day", [" 10:00:00", " 10:00:00+00:00", " 10:00:00.000000000 Z", "T12:00:00+02:00"])
def test_yaml_timestamps_are_utc_unless_they_have_a_zone(tmp_path, monkeypatch, time_of_day):
    text = as_yaml(cluster()).replace(f"'{m.at(3 * 3600)}'", f"2026-01-01{time_of_day}")
    (tmp_path / "a.yaml").write_text(text)
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "JST-9")
        time.tzset()
        created = {pod.created for pod in read_files([tmp_path / "a.yaml"]).pods()}
    time.tzset()

    assert created == {1767261600}


@pytest.mark.parametrize(("version", "stops"), [("policy/v1", True), ("policy/v1beta1", False)])
def test_empty_pdb_selector_depends_on_the_api_version(forecast, version, stops):
    objects = without("web", "web-0", "web-1")
    pdb = find(objects, "PodDisruptionBudget")
    pdb["apiVersion"], pdb["spec"]["selector"] = version, {}

    assert forecast(as_json(objects))["stops"] is stops


def edited(kind, **fields):
    objects = cluster()
    find(objects, kind).update(fields)
    return as_json(objects)


def only_shop():
    objects = [each for each in cluster(m.namespace("blog")) if each["metadata"].get("namespace") != "kube-system"]
    return as_json(objects)


GAPS = {
    "no PodDisruptionBudgets": as_json(without("PodDisruptionBudget")),
    "no admission webhook": as_json(cluster(m.service("web"))),
    "Job shop/backup": as_json(cluster(m.job("backup", "n1")[1:])),
    "Deployment shop/web": as_json(without("web")),
    "Deployment shop/web (1 of 2)": as_json(without("web-1")),
    "PodDisruptionBudget shop/api (0 of 2)": as_json(cluster(m.budget("api", 1, of=2))),
    "pods only from namespace shop": only_shop(),
    "no pods on n3": as_json(without("Deployment", "StatefulSet")),
    "nodes that are not in the files: n2": as_json(without("n2")),
    "Namespaces are not in the files: blog": as_json(cluster(m.pod("p", "n2", namespace="blog"))),
    "PVCs are not in the files: shop/data": as_json(cluster(m.pod("p", "n1", claim="data"))),
    "no status: Node n1": edited("Node", status=None),
    "no status: Pod shop/web-0": edited("Pod", status={}),
    "no status: PodDisruptionBudget shop/db": edited("PodDisruptionBudget", status=None),
    "no namespace": edited("PodDisruptionBudget", metadata={"name": "db"}),
    "cluster-autoscaler-status": as_json(cluster(m.node("n4", providerID="gce://a/b/n4"))),
    "no managedFields": as_json(cluster(m.pod("p", "n1", owner=m.owned_by("Cluster", "p", "example.com/v1")))),
    "no spec": edited("Pod", spec=None),
    "one page": json.dumps({**as_list(cluster()), "metadata": {"continue": "abc"}}),
    "truncated": as_yaml(cluster()).removesuffix("kind: List\n"),
    "pdb is forbidden": as_yaml(cluster()) + "Error from server (Forbidden): pdb is forbidden\n",
}


@pytest.mark.parametrize("gap", GAPS)
def test_missing_data_is_reported_once(forecast, gap):
    notes = forecast(GAPS[gap])["notes"]

    assert len([note for note in notes if gap in note]) == 1, notes


def test_pdbs_saved_from_one_namespace_are_reported(forecast):
    rest = without("PodDisruptionBudget", objects=cluster(m.namespace("blog"), m.pod("p", "n2", namespace="blog")))

    [note] = forecast(as_json(rest), as_json([m.budget("db", 1, of=1)]))["notes"]

    assert "PodDisruptionBudgets only from namespace shop" in note


def test_missing_volumes_are_reported_only_if_the_forecast_needs_them(forecast):
    text = as_json(without("PersistentVolume"))

    assert forecast(text)["notes"] == []
    assert "no PersistentVolumes" in forecast(text, flags=["--remove"])["notes"][0]


def test_empty_typed_list_means_that_there_are_none(forecast):
    objects = without("PodDisruptionBudget", "PersistentVolume", objects=cluster(m.service("web")))
    kinds = {
        "PodDisruptionBudget": "policy/v1",
        "PersistentVolume": "v1",
        "MutatingWebhookConfiguration": WEBHOOKS,
        "ValidatingWebhookConfiguration": WEBHOOKS,
    }
    lists = [empty_list(kind, version) for kind, version in kinds.items()]

    assert forecast(as_json(objects), *lists, flags=["--remove"])["notes"] == []


def test_controllers_are_not_missing_if_no_pod_has_one(forecast):
    objects = [m.node("n1"), m.pod("p", "n1"), m.pod("p", "n1", namespace="blog"), m.service("dns")]

    notes = forecast(as_json([*objects, m.namespace("shop"), m.namespace("blog"), m.budget("db", 0, of=0)]))["notes"]

    assert notes == []


def test_directory_reads_compressed_files_and_reports_skipped_ones(run, expected, tmp_path):
    directory = tmp_path / "dump"
    (directory / "web-0").mkdir(parents=True)
    (directory / "web-0" / "logs.txt").write_text("started")
    (directory / "all.json.gz").write_bytes(gzip.compress(as_json(cluster()).encode()))
    assert run(directory) == expected

    (directory / "pdb.txt").write_text("NAME  MIN AVAILABLE\n")
    (directory / "values.yaml").write_text("replicas: 1")
    [note] = run(directory)["notes"]
    assert "pdb.txt, values.yaml" in note


@pytest.mark.parametrize(("selection", "limited"), [({}, False), ({"namespaces": ["shop"]}, True)])
def test_export_is_cluster_wide_unless_its_index_has_a_selection(run, tmp_path, selection, limited):
    with ExportWriter(tmp_path / "export", private=False) as writer:
        writer.add("shop/all.yaml", only_shop().encode())
        writer.finish({"selection": selection}, should_keep=lambda _: False)

    assert bool(run(tmp_path / "export")["notes"]) is limited


ALIAS_BOMB = "a0: &a0 [x, x]\n" + "".join(f"a{i + 1}: &a{i + 1} [*a{i}, *a{i}]\n" for i in range(60))
REFUSED = {
    "table printed by kubectl": "NAME   READY   STATUS\nweb    1/1     Running\n",
    "description": "Name:         web\nNamespace:    shop\n",
    "server-side Table": '{"kind": "Table", "apiVersion": "meta.k8s.io/v1", "rows": []}',
    "only metadata": '{"kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "items": []}',
    "pods is forbidden": '{"kind": "Status", "apiVersion": "v1", "message": "pods is forbidden"}',
    "Pod or another kind": json.dumps(raw_lists(cluster())[0]["items"]),
    "JSON is truncated": as_json(cluster())[:-300],
    "invalid JSON": '{"kind": "List" "items": []}',
    "damaged gzip": gzip.compress(as_json(cluster()).encode())[:-20],
    "zip archive": b"PK\x03\x04\x14\0\0\0",
    "is empty": "",
    "nested more than": "[" * 200_000,
    "levels deep": "- " * 200_000,
    "aliases expand": ALIAS_BOMB,
    "invalid quantity": as_json(cluster()).replace('"8Gi"', '"8 GB"'),
    "Expected `int": as_json(cluster()).replace('"replicas": 2', '"replicas": "two"'),
}


@pytest.mark.parametrize("cause", REFUSED)
def test_error_states_the_cause_and_the_file(forecast, cause):
    error = forecast(as_json(cluster()), REFUSED[cause])

    assert cause in error
    assert "saved-1" in error


def test_a_file_above_the_size_limit_is_refused(run, tmp_path):
    with (tmp_path / "sparse.json").open("wb") as file:
        file.truncate(read_content.MAX_BYTES + 1)

    assert "larger than 512 MiB" in run(tmp_path / "sparse.json")


@pytest.mark.lab_full
def test_a_file_that_is_too_large_after_decompression_is_refused(forecast):
    member = gzip.compress(b" " * (read_content.MAX_BYTES // 64))

    assert "larger than 512 MiB" in forecast(member * 65)


def in_a_process(*sources, **stdin):
    """Run the forecast with a standard input of its own."""
    argv = [sys.executable, "-m", "orchestrator", "forecast", "n1", "-o", "json", *(f"--from={s}" for s in sources)]
    return subprocess.run(argv, capture_output=True, text=True, check=False, **stdin)


@pytest.mark.slow
def test_standard_input_is_combined_with_files(expected, tmp_path):
    (tmp_path / "rest.json").write_text(as_json(cluster()[:-1]))

    done = in_a_process(tmp_path / "rest.json", "-", input=as_yaml(cluster()[-1:]))

    verdicts = [(each["name"], each["verdict"]) for each in json.loads(done.stdout)["applications"]]
    assert verdicts == [(each["name"], each["verdict"]) for each in expected["applications"]]


@pytest.mark.lab_full
def test_empty_or_repeated_standard_input_is_refused():
    assert "standard input is empty" in in_a_process("-", input="").stderr
    assert "only once" in in_a_process("-", "-", input="").stderr


@pytest.mark.slow
def test_terminal_as_standard_input_is_refused():
    leader, follower = os.openpty()
    with os.fdopen(leader), os.fdopen(follower) as terminal:
        assert "is a terminal" in in_a_process("-", stdin=terminal).stderr


def test_pipe_is_read_once(run, expected):
    reader, writer = os.pipe()
    with os.fdopen(reader):
        with os.fdopen(writer, "wb") as pipe:
            pipe.write(gzip.compress(as_json(cluster()).encode()))

        assert run(f"/dev/fd/{reader}") == expected
