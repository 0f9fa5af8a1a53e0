"""Pulling and importing images: the real scripts, with fakes for kubeadm, ctr, crictl and containerd."""

import json

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.upgrade.steps import RUN_KUBEADM
from orchestrator.commands.upgrade.try_data.command import FIND_IMAGE
from orchestrator.maintenance.health.probe.facts import PAUSE_IMAGE
from orchestrator.maintenance.kubeadm.packages.pull_errors import pull_error
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from orchestrator.maintenance.kubeadm.packages.staging_steps import IMPORT_IMAGE
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

SERVER, PAUSE, ETCD = (f"registry.k8s.io/{name}" for name in ("kube-apiserver:v1.34.3", "pause:3.10.1", "etcd:3.6.5-0"))
#: Source: `containerd config dump` of 1.6 and 2.1.
CONTAINERD_1 = '    sandbox_image = "{pause}"\n      snapshotter = "native"\n      snapshotter = ""\n'
CONTAINERD_2 = "    snapshotter = 'native'\n      sandbox = '{pause}'\n      sandboxer = 'podsandbox'\n"
KIND_PAUSE = "registry.k8s.io/pause:3.10"
PREFETCH = (FILES.script("prefetch"), "1.34", "v1.34.3", "yes")
PULL = scripts.whole("commands/upgrade/try_data/pull_images.sh")


def make_host(directory, *, has=(), registry=(), dump=CONTAINERD_2, pause=KIND_PAUSE, crictl=True):
    host = ShellHost(directory / "host")
    host.write("/images", "".join(f"{image}\n" for image in has))
    host.write("/registry", "".join(f"{image}\n" for image in registry))
    host.write("/dump", dump.format(pause=pause))
    host.write("/log")
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", "apiVersion: v1\nkind: Pod")
    host.program("containerd", "cat /dump")
    host.write("/configuration", "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n")
    host.program("kubectl", "cat /configuration")
    host.program("ctr", "cat /images")
    host.program("pull", 'echo "$1" >> /log; grep -xF "$1" /registry >> /images')
    if crictl:
        host.program("crictl", 'pull "$6"')
    host.program(
        "kubeadm",
        f"""case $* in
          "config images list"*) printf '%s\\n' {SERVER} {PAUSE} {ETCD} ;;
          "config images pull"*) pull {SERVER} && pull {PAUSE} && pull {ETCD} ;;
          upgrade*) echo "$*" >> /log ;;
        esac""",
    )
    host.write("/usr/bin/.orchestrator/v1.34.3/kubeadm", host.read("/usr/bin/kubeadm"), 0o755)
    return host


def test_only_missing_images_are_pulled(tmp_path):
    host = make_host(tmp_path, has=[SERVER, PAUSE], registry=[ETCD])

    host.do(*PREFETCH)

    assert host.read("/log").split() == [ETCD]


def test_images_are_prefetched_with_the_staged_kubeadm(tmp_path):
    host = make_host(tmp_path, has=[SERVER, PAUSE], registry=[ETCD])
    host.program("kubeadm", "exit 1")

    host.do(*PREFETCH)

    assert host.read("/log").split() == [ETCD]


@pytest.mark.parametrize("crictl", [True, False])
def test_data_check_only_needs_the_image_of_the_api_server(tmp_path, crictl):
    host = make_host(tmp_path, registry=[SERVER], crictl=crictl)

    host.do(PULL, "v1.34.3")

    assert host.read("/images").split() == [SERVER]


@pytest.mark.parametrize(
    ("current", "target", "default", "registry"),
    [
        ("1.24.3", "1.24.8", "k8s.gcr.io", "k8s.gcr.io"),
        ("1.24.3", "1.24.17", "registry.k8s.io", "registry.k8s.io"),
        ("1.24.3", "1.25.3", "registry.k8s.io", "registry.k8s.io"),
        ("1.24.3", "1.34.3", "k8s.gcr.io", "registry.k8s.io"),  # the data check asks the installed kubeadm
        ("1.26.1", "1.27.16", "registry.k8s.io", "k8s.gcr.io"),
    ],
)
def test_images_come_from_the_registry_that_the_upgrade_will_use(tmp_path, current, target, default, registry):
    host = make_host(tmp_path)
    configuration = f"imageRepository: k8s.gcr.io\nkubernetesVersion: v{current}\n"
    host.write("/configuration", host.read("/configuration") + configuration)
    configured = """$(sed -n 's/^imageRepository: //p' "$5")"""
    host.program("kubeadm", f'[ "$4" = --config ] && echo "{configured}/kube-apiserver" || echo {default}/pause')

    answer = host.ask("n1", FIND_IMAGE, f"v{target}")

    assert sections(answer).text("api-server-image") == f"{registry}/kube-apiserver"


@pytest.mark.parametrize(("dump", "crictl"), [(CONTAINERD_1, False), (CONTAINERD_2, True)])
def test_pause_image_that_containerd_does_not_use_needs_no_registry(tmp_path, dump, crictl):
    host = make_host(tmp_path, has=[SERVER, ETCD], dump=dump, crictl=crictl)

    host.do(*PREFETCH)

    assert host.read("/log") == ""


@pytest.mark.parametrize("crictl", [True, False])
@pytest.mark.parametrize(("pause", "succeeds"), [(KIND_PAUSE, True), (PAUSE, False)])
def test_failed_pull_of_pause_counts_only_if_containerd_uses_it(tmp_path, crictl, pause, succeeds):
    host = make_host(tmp_path, has=[ETCD], registry=[SERVER], pause=pause, crictl=crictl)

    done = host.run(*PREFETCH)

    assert (done.returncode == 0) is succeeds
    assert SERVER in host.read("/images")


@pytest.mark.parametrize(
    ("has", "ignored"),
    [([SERVER, ETCD], ["--ignore-preflight-errors=ImagePull,CreateJob"]), ([SERVER, ETCD, PAUSE], []), ([SERVER], [])],
)
def test_kubeadm_ignores_its_pause_checks_only_if_nothing_else_is_missing(tmp_path, has, ignored):
    host = make_host(tmp_path, has=has)

    host.do(RUN_KUBEADM, "no", "kubeadm", "upgrade", "node")

    assert host.read("/log").split() == ["upgrade", "node", *ignored]


@pytest.mark.parametrize(
    ("dump", "usage", "flags"), [(CONTAINERD_1, "--no-unpack", ""), (CONTAINERD_2, "--local  Run locally", "--local ")]
)
def test_import_bypasses_the_transfer_service_where_ctr_has_one(tmp_path, dump, usage, flags):
    host = make_host(tmp_path, dump=dump)
    host.program("ctr", f'case $* in *--help) echo "   {usage}" ;; *) echo "$*" >> /log ;; esac')

    host.do(IMPORT_IMAGE, SERVER)

    assert host.read("/log") == f"--namespace k8s.io images import {flags}--snapshotter=native -\n"


@pytest.mark.parametrize(
    ("version", "verb"), [("1.6.20~ds1", "dump"), ("v2.0.5", "migrate"), ("2.0.0", "migrate"), ("v2.1.4", "dump")]
)
def test_pause_image_of_a_version_2_file_is_found(tmp_path, version, verb):
    host = ShellHost(tmp_path)
    host.write("/etc/containerd/config.toml", "version = 2")
    host.program(
        "containerd",
        f"""case $* in
          --version) echo "containerd github.com/containerd/containerd {version} 207ad71" ;;
          *"config {verb}") echo "  sandbox = 'registry.example.org/pause:3.9'" ;;
          *) echo "  sandbox = '{KIND_PAUSE}'" ;;
        esac""",
    )

    answer = host.ask("n1", PAUSE_IMAGE, f"containerd://{version}")

    assert sections(answer).text("image") == "registry.example.org/pause:3.9"


OLD_PROXY, NEW_PROXY = (f"mirror.test:5000/k8s/kube-proxy:{version}" for version in ("v1.33.4", "v1.34.3"))


def pulls_of_worker(host, runs=OLD_PROXY):
    host.program("systemctl", "echo 4000000")
    host.program(
        "ctr",
        f"""case "$3 $4" in
          "containers ls") echo "1f2e  {runs}  io.containerd.runc.v2" ;;
          "images ls") cat /images ;;
          "images pull") for image; do :; done; pull "$image" ;;
        esac""",
    )
    host.do(scripts.using("maintenance/kubeadm/packages/images.sh", "pull_kube_proxy v1.34.3"))
    return host.read("/log").split()


@pytest.mark.parametrize("crictl", [True, False])
@pytest.mark.parametrize(
    ("runs", "has", "pulls"),
    [(OLD_PROXY, [], [NEW_PROXY]), (OLD_PROXY, [NEW_PROXY], []), ("quay.io/cilium/cilium:v1.18.0", [OLD_PROXY], [])],
    ids=["no registry", "air gap", "no kube-proxy"],
)
def test_worker_tries_to_pull_the_next_kube_proxy_if_it_runs_one(tmp_path, crictl, runs, has, pulls):
    host = make_host(tmp_path, has=has, crictl=crictl)
    host.write("/proc/4000000/environ", "HTTPS_PROXY=\0A=b\0")  # as on kind

    assert pulls_of_worker(host, runs) == pulls


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("/dump", '[plugins."io.containerd.grpc.v1.cri".registry.mirrors."registry.k8s.io"]'),
        ("/proc/4000000/environ", "A=b\0HTTPS_PROXY=http://198.18.0.9:3128\0"),
    ],
)
def test_ctr_does_not_bypass_a_mirror_or_a_proxy(tmp_path, file, text):
    host = make_host(tmp_path, crictl=False)
    host.write(file, text)

    assert pulls_of_worker(host) == []


REFUSED = 'Head "http://198.18.0.1:5000/v2/": dial tcp 198.18.0.1:5000: connect: connection refused'
UNRESOLVED = f'failed to resolve reference "{SERVER}": failed to do request: {REFUSED}'
UNPULLED = f'failed to pull and unpack image "{SERVER}": {UNRESOLVED}'


@pytest.mark.parametrize(
    "stderr",
    [
        f"ctr: {UNRESOLVED}\n",
        f'error: failed to pull image "{SERVER}": {UNPULLED}\nTo see the stack trace of this error execute with --v=5',
        f"level=fatal msg={json.dumps(f'pulling image: {UNPULLED}')}\ncannot pull {SERVER}\n",
    ],
    ids=["ctr", "kubeadm", "crictl"],
)
def test_failed_pull_is_described_by_its_image_and_its_cause(stderr):
    assert pull_error(stderr.encode()) == f"cannot pull {SERVER}: {REFUSED}"
