"""Scripts for hosts are put together from the files that they name."""

from orchestrator.shell import script
from tests.fakes import scripts


def test_sourced_file_is_inlined_once_at_its_first_use(tmp_path):
    (tmp_path / "run.sh").write_text(
        "plan=$1\n. ./at_exit.sh; . ./maintenance/components/kubelet.sh\nhalt\n. ./at_exit.sh\n"
    )

    text = script(str(tmp_path / "module.py"), "run.sh")

    assert text.startswith("plan=$1\n" + scripts.whole("at_exit.sh"))
    assert text.count("at_exit() {") == text.count("pids_of() (") == 1
    assert text.endswith("\nhalt\n")
