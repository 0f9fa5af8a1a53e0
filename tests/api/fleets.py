"""Fleets of real control planes, and a stand-in for the kubelet that runs the pods of their Jobs."""

import json
import subprocess
import threading
from base64 import b64decode, b64encode

import yaml

from orchestrator.maintenance.automation.in_cluster.pod import CACHE, FILES_DIRECTORY, SSH_DIRECTORY
from tests.api.command import PROGRAM

NAMESPACE = "orchestrator"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
JOBS = f"/apis/batch/v1/namespaces/{NAMESPACE}/jobs"


def write_kubeconfig(path, **contexts):
    """Merge kubeconfigs that have one context each, under new names. The first one is the current context."""
    merged = {"apiVersion": "v1", "kind": "Config", "clusters": [], "users": [], "contexts": []}
    for name, source in contexts.items():
        config = yaml.safe_load(source.read_text())
        merged["clusters"].append({"name": name, "cluster": config["clusters"][0]["cluster"]})
        merged["users"].append({"name": name, "user": config["users"][0]["user"]})
        merged["contexts"].append({"name": name, "context": {"cluster": name, "user": name}})
    path.write_text(json.dumps({**merged, "current-context": next(iter(contexts))}))
    return path


def write_yaml(path, **content):
    path.write_text(yaml.safe_dump(content, sort_keys=False))
    return str(path)


def write_default_settings(command, settings):
    directory = command.home / ".config/orchestrator"
    directory.mkdir(parents=True, exist_ok=True)
    write_yaml(directory / "orchestrator.yaml", **settings)


def states(document):
    return {row["name"]: row["state"] for row in document["clusters"]}


def secret(name, **files):
    data = {key: b64encode(text.encode()).decode() for key, text in files.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": NAMESPACE}, "data": data}


class PodRunner(threading.Thread):
    """Runs each pod of the namespace as a process of this machine, with directories for its volumes.

    The Job controller is the real one. The pods stay unscheduled, because their PVCs are never bound.
    """

    def __init__(self, client, directory, path):
        super().__init__(daemon=True)
        self._client, self._directory, self._path = client, directory, path
        self._over = threading.Event()
        self._reported = set()
        self.processes = {}  # by pod
        self.paused = threading.Lock()  # hold it while the API is down

    def __enter__(self):
        restricted = {"pod-security.kubernetes.io/enforce": "restricted"}
        self._client.attempt("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": restricted}})
        self.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self.join()
        for process in self.processes.values():
            process.kill()
            process.wait()

    @property
    def runs(self):
        """The processes of the pods that are not dry runs, oldest first."""
        return [process for name, process in list(self.processes.items()) if "-plan-" not in name]

    def output(self):
        return "".join(
            log.read_text() for log in sorted(self._directory.glob("*/log"), key=lambda p: p.stat().st_mtime)
        )

    def run(self):
        while not self._over.wait(0.1):
            with self.paused:
                for pod in self._client.get(f"{CORE}/pods")["items"]:
                    self._sync(pod)

    def _sync(self, pod):
        name = pod["metadata"]["name"]
        if name not in self.processes:
            if pod["status"]["phase"] == "Pending" and "deletionTimestamp" not in pod["metadata"]:
                self.processes[name] = self._start(pod)
        elif name not in self._reported and (code := self.processes[name].poll()) is not None:
            ended = {"terminated": {"exitCode": code if code >= 0 else 128 - code}}
            container = {"name": "orchestrator", "state": ended, "image": "", "imageID": "", "ready": False}
            status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
            self._client.patch(f"{CORE}/pods/{name}/status", {"status": status})
            self._reported.add(name)

    def _secret(self, name):
        _, found = self._client.attempt("GET", f"{CORE}/secrets/{name}")
        return {key: b64decode(encoded).decode() for key, encoded in found.get("data", {}).items()}

    def _variables(self, container, here):
        variables = {}
        for source in container.get("envFrom", ()):
            variables |= self._secret(source["secretRef"]["name"])
        for each in container["env"]:
            if reference := each.get("valueFrom", {}).get("secretKeyRef"):
                variables[each["name"]] = self._secret(reference["name"])[reference["key"]]
            else:
                variables[each["name"]] = here(each.get("value", ""))
        return variables

    def _start(self, pod):
        [container], root = pod["spec"]["containers"], self._directory / pod["metadata"]["name"]
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        claim = self._directory / volumes["runs"]["persistentVolumeClaim"]["claimName"]
        places = {
            FILES_DIRECTORY: root / "files",
            SSH_DIRECTORY: root / ".ssh",
            "/var/lib": claim,
            CACHE: claim / "cache",
        }
        for place in places.values():
            place.mkdir(parents=True, exist_ok=True)
        for source in volumes["files"].get("projected", {}).get("sources", [volumes["files"]]):
            if "secret" in source:
                files = self._secret(source["secret"]["name"])
            else:
                files = self._client.get(f"{CORE}/configmaps/{source['configMap']['name']}")["data"]
            for key, text in files.items():
                (root / "files" / key).write_text(text)
        for key, text in self._secret(volumes["ssh"]["secret"]["secretName"]).items():
            (root / ".ssh" / key).write_text(text)

        def here(text):
            for inside, outside in places.items():
                text = text.replace(inside, str(outside))
            return text.replace("$$", "$")

        variables = self._variables(container, here)
        with (root / "log").open("wb") as log:
            return subprocess.Popen(
                [PROGRAM, *map(here, container["args"])], env={"PATH": self._path, "HOME": str(root), **variables},
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip
