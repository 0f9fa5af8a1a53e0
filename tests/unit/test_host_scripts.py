"""Rules for all scripts that run on hosts."""

import re
import shlex
from collections import Counter
from pathlib import Path

import orchestrator
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.commands.upgrade.rollback.steps import DOWNGRADE_AND_RESTART
from orchestrator.commands.upgrade.steps import INSTALL_RESTART_AND_CLOSE
from orchestrator.maintenance.kubeadm.packages.sources import INSTALL_AND_RESTART, SOURCES
from orchestrator.shell import command_line, script
from tests.fakes.scripts import FUNCTION

ROOT = Path(orchestrator.__file__).parent
#: These find the layout, or look for leftovers in the default place too, or install a new host with the defaults.
MAY_NAME_DEFAULTS = (
    "cluster/facts/layout.sh",
    "cluster/facts/describe_layout.sh",
    "cluster/facts/ca_certificates.sh",
    "commands/certificates/describe_host.sh",
    "maintenance/nodes/membership/remove/list_left.sh",
    "maintenance/health/probe/pause_image.sh",  # the path on k3s ends with the default one
    "maintenance/nodes/membership/add/",
    "commands/etcd/rebuild/",
    "maintenance/kubeadm/components/occupied.sh",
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


#: These use sed, awk or grep near YAML or JSON, for these reasons. Parse in Python instead of adding to this list.
SEARCH_STRUCTURED_TEXT = {
    # A program's own output, whose layout nobody edits, and which may contain secrets that must stay on the host.
    "cluster/facts/static_pods.sh",
    "commands/certificates/list_members.sh",
    "commands/cluster/runtime.sh",
    "commands/upgrade/services/switch.sh",
    "commands/upgrade/try_data/ask_server.sh",
    "commands/upgrade/try_data/with_live_snapshot.sh",
    "maintenance/backups/drill/read_objects.sh",
    # A word in a temporary copy of a file, for a temporary process.
    "commands/upgrade/try_flags.sh",
    "commands/upgrade/try_data/try_data.sh",
    "maintenance/backups/drill/api_server.sh",
    # Only the file's name, or a value that kubectl has read.
    "cluster/facts/with_own_api.sh",
    "commands/etcd/preflight/describe_prerequisites.sh",
    "commands/etcd/rebuild/install_files.sh",
    "commands/upgrade/rollback/read_manifests.sh",
    "maintenance/etcd/list_members.sh",
}


def test_no_further_script_searches_yaml_or_json_as_text():
    """This finds a command with a quoted JSON key, or with such a file by its name or by the usual variables."""
    structured = r"""\.(ya?ml|json)\b|\$(pods|embedded|\w*manifest|\w*config)\b|\$settings"$|"[A-Za-z./]+":"""
    found = set()
    for path in ROOT.rglob("*.sh"):
        code = re.sub(r"(?m)^ *#.*\n", "", path.read_text())
        commands = re.sub(r"(\\|\|)\n", r"\1", code).splitlines()
        if any(re.search(r"\b(sed|awk|grep)\b", line) and re.search(structured, line) for line in commands):
            found.add(str(path.relative_to(ROOT)))

    assert found == SEARCH_STRUCTURED_TEXT


def test_no_script_waits_for_every_file_system():
    """A plain `sync` hangs on a network mount whose server is down, and with uutils so does `sync FILE`."""
    assert scripts_matching(r"(^|[;&|({ ])sync(?! -[df])( |;|$)") == {"commands/cluster/power_off.sh"}  # it has to


def sourced_files(path):
    return [ROOT / name for name in re.findall(r"^\. \./(\S+\.sh)$", path.read_text(), re.MULTILINE)]


def package_scripts():
    """Python picks the library of these scripts."""
    for source in SOURCES.values():
        yield f"{source.name} preflight", source.preflight.script
        yield f"{source.name} kubelet check", kubelet_check(source).script
        if source.name != "files":
            yield f"{source.name} move", source.move_script
            yield f"{source.name} published keys", source.published_keys.script
        for entry in ("install.sh", INSTALL_AND_RESTART, INSTALL_RESTART_AND_CLOSE, DOWNGRADE_AND_RESTART):
            yield f"{source.name} {Path(entry).name}", source.install_script(entry)


PACKAGES = ROOT / "maintenance/kubeadm/packages"
LIBRARIES = {
    *(library for path in ROOT.rglob("*.sh") for library in sourced_files(path)),
    *PACKAGES.glob("*/install.sh"),
    *PACKAGES.glob("*/unpack.sh"),
}
NEED_A_SOURCE = {
    *(PACKAGES / name for name in ("install.sh", INSTALL_AND_RESTART, "preflight.sh")),
    *(PACKAGES / name for name in ("move_repository.sh", "published_keys.sh")),
    Path(INSTALL_RESTART_AND_CLOSE),
    Path(DOWNGRADE_AND_RESTART),
    ROOT / "commands/upgrade/check_kubelet.sh",
}
SCRIPTS = dict(package_scripts()) | {
    str(path.relative_to(ROOT)): script(str(path), path.name)
    for path in {*ROOT.rglob("*.sh")} - LIBRARIES - NEED_A_SOURCE
}
#: Assignments without command substitutions or arguments.
CONSTANTS = re.compile(r"""^(?: ?\w+=(?:'[^']*'|"[^"$]*"|\$\{[A-Z_]+:[-+][^}]*\}|\$PATH|[\w/.:-])*)+\n""", re.MULTILINE)


def test_libraries_only_define_functions_and_constants():
    def code_of(path):
        text = re.sub(r"^(\. \./.*| *#.*)\n", "", path.read_text(), flags=re.MULTILINE)
        return CONSTANTS.sub("", FUNCTION.sub("", text)).strip()

    assert {str(path.relative_to(ROOT)): code_of(path) for path in LIBRARIES if code_of(path)} == {}


def test_every_command_line_fits_into_one_argument():
    """sshd passes a command to the shell as one argument, which Linux limits to 128 KiB. Half is left for the rest."""
    sizes = {name: len(shlex.join(command_line(text)).encode()) for name, text in SCRIPTS.items()}

    assert {name: size for name, size in sizes.items() if size > 64 * 1024} == {}


def test_no_here_document_has_a_line_that_assembly_would_leave_out():
    documents = re.compile(r"<<-? *'?(\w+)'?.*\n((?:.*\n)*?)\1\n")
    bodies = {
        path.name: "".join(body for _, body in documents.findall(path.read_text())) for path in ROOT.rglob("*.sh")
    }

    assert any(bodies.values())
    assert [name for name, body in bodies.items() if re.search(r"^ *(#.*)?\n", body, re.MULTILINE)] == []


def test_no_script_defines_a_function_twice():
    counts = {name: Counter(FUNCTION.findall(text)) for name, text in SCRIPTS.items()}

    assert [(name, function) for name, found in counts.items() for function in found if found[function] > 1] == []


def test_scripts_source_the_library_of_each_function_that_they_call():
    library_functions = {name for path in LIBRARIES for name in FUNCTION.findall(path.read_text())}
    call = re.compile(r"(?:^|[;&|(!{]|\b(?:then|else|do|if|until|while)) *(\w+)(?= [^=]|[;)]|$)", re.MULTILINE)

    def undefined(text):
        without_strings = re.sub(r"""'[^'"]*'|"[^"(]*\"""", "''", text)
        called = {name for name in call.findall(without_strings) if "_" in name}
        return (called & library_functions) - set(FUNCTION.findall(text))

    assert {name: undefined(text) for name, text in SCRIPTS.items() if undefined(text)} == {}


def test_only_the_stop_library_and_temporary_servers_kill_processes():
    assert scripts_matching(r"kill (-9|-KILL)|signal=KILL|signal_processes KILL") == {
        "maintenance/kubeadm/components/stop.sh",
        "maintenance/backups/drill/copy.sh",
        "local/watch_child.sh",  # on the operator's machine
    }
