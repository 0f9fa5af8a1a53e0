import pytest

from orchestrator.cli.main import main
from orchestrator.cli.settings_file import VARIABLE_BY_KEY


@pytest.fixture
def cli(tmp_path, monkeypatch, capsys):
    """Runs a command line as a new user. Returns the exit code, stdout and stderr."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("COLUMNS", "80")
    for name in ("XDG_CONFIG_HOME", "XDG_STATE_HOME", "NO_COLOR", "FORCE_COLOR", *VARIABLE_BY_KEY.values()):
        monkeypatch.delenv(name, raising=False)

    def run(*words):
        with pytest.raises(SystemExit) as exited:
            main([str(word) for word in words])
        out, err = capsys.readouterr()
        return exited.value.code, out, err

    return run
