"""A playbook's variables in the command of a step, as a real shell on a host sees them."""

import json
import os
import subprocess

import pytest

from orchestrator.cluster.user_commands import command_argv, exports, used_variables, with_variables
from orchestrator.commands.node.run.files import read_command
from orchestrator.maintenance.automation.playbooks.file import parse

VALUE = "a  `echo b` $(echo c) 3.5\" it's \\ * ;\nEOF\nd"


def read(command, value):
    playbook, mistakes = parse(json.dumps({"vars": {"v": value}, "steps": [{"node run": {"command": command}}]}), {})
    text = playbook.tasks[0].flags["command"][0].text
    return text, used_variables(text, playbook.environment), mistakes


def printed(command, value):
    text, variables, mistakes = read(command, value)
    assert mistakes == []
    argv = with_variables(command_argv(text))
    return subprocess.check_output(argv, input=exports(variables), env={"PATH": os.defpath}).decode()


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ('printf %s "${v}"', "@"),
        ('printf %s "$v"', "@"),
        ("printf %s, '' '${v}${v}'", ",@@,"),
        ("printf %s '$x \"${ v }\"'", '$x "@"'),
        ("printf %s \"'${v}'\"", "'@'"),
        ("printf %s \\''${v}'", "'@"),
        ("printf %s '\\${v}'", "\\@"),
        ("# it's ${v}\nprintf %s a#'${v}'", "a#@"),
        ("printf %s \"$(printf %s '${v}') '${v}'\"", "@ '@'"),
        ("printf %s \"`printf %s '${v}'`\"", "@"),
        ("printf %s \"$(case a in a) printf %s '${v}';; esac)'${v}'\"", "@'@'"),
        ("printf %s $((1 << 2))\nprintf %s '${v}'", "4@"),
        ("printf %s $(( (((1 << 2))) ))\nprintf %s '${v}'", "4@"),
        ("printf %s $(( $(printf %s ')' | wc -c) << 2 ))\nprintf %s '${v}'", "4@"),
        ("cat <<EOF\nit's ${v}\nEOF\nprintf %s '${v}'", "it's @\n@"),
        ("cat <<EOF\n$(printf %s '${v}')\nEOF", "@\n"),
        ("cat <<'EOF'\n$x `y` ${v} \\\nEOF", "$x `y` @ \\\n"),
        ('cat <<-"A B"; cat <<\\C\n\t${v}\n\tA B\n$x\nC\n', "@\n$x\n"),
        ('v=mine; printf %s "$v ${v}"', "mine @"),
        ('own=1; printf %s "${own}${v#a}"', f"1{VALUE[1:]}"),
        ("sh -c 'printf %s \"${v}\"'", "@"),
        ("printf %s #ops (a) http://lb.test/?a='${v}'&b=2", "#ops(a)http://lb.test/?a=@&b=2"),
    ],
)
def test_value_stays_text(command, expected):
    assert printed(command, VALUE) == expected.replace("@", VALUE)


@pytest.mark.parametrize(
    ("command", "value", "expected"),
    [
        ("printf %s, ${v}", "a b", "a,b,"),
        ("${v}\n", "printf a && printf 'b c'", "ab c"),
        ("sh -c '${v}'", "printf a && printf b", "ab"),
        ("${v} a", "printf %s,", "a,"),
        ("printf %s $((${v} + 1))", "2", "3"),
        ("printf %s, http://lb.test/?a=1&b=2 #ops", "unused", "http://lb.test/?a=1&b=2,#ops,"),
    ],
)
def test_released_commands_keep_their_meaning(command, value, expected):
    assert printed(command, value) == expected


@pytest.mark.parametrize(("command", "value"), [("echo ${w}", "a"), ("echo ${v}", "-m 'a b'"), ("ls ${v}", "~/a")])
def test_typo_or_ambiguous_value_is_a_mistake(command, value):
    assert len(read(command, value)[2]) == 1


def test_hosts_only_get_the_variables_that_the_command_uses():
    assert read("echo $very v", "secret")[1] == ()


@pytest.mark.parametrize("command", ["bin/go.sh '${v}'", "${v}/go.sh ${v}", '"${v}/go.sh" ${v}'])
def test_relative_script_with_variables_is_still_copied(command):
    text, variables, _ = read(command, "bin")

    words, argv = read_command(text, variables)

    assert (words[0], argv[2].split()[0]) == ("bin/go.sh", "./go.sh")
