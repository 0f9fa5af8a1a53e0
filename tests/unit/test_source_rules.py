"""Rules for the source that ruff cannot check."""

import re

from lab.installation import CHECKOUT


def test_no_test_patches_the_program():
    # ruff's banned-api does not see the methods of a fixture.
    patching = re.compile(r"(monkeypatch|MonkeyPatch\(\))\.(set|del)attr|\bmock\.patch|\bmock import .*\bpatch\b")
    sources = {path.relative_to(CHECKOUT): path.read_text() for path in (CHECKOUT / "tests").rglob("*.py")}

    found = [str(path) for path, source in sources.items() if patching.search(source)]

    assert sources
    assert found == [], "use the fakes in tests/fakes"


def test_inaccessible_files_are_not_mistaken_for_missing_ones():
    ignores_errors = re.compile(r"\.(exists|is_file|is_dir)\(\)")
    sources = {path.relative_to(CHECKOUT): path.read_text() for path in (CHECKOUT / "orchestrator").rglob("*.py")}

    found = [str(path) for path, source in sources.items() if ignores_errors.search(source)]

    assert sources
    assert found == [], "use the functions in orchestrator.local.paths"
