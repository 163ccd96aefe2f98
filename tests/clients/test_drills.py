"""The table of scripts/drill, the modules of the drills, and scripts/test-long agree. No drill is run."""

import re
import subprocess

from support import TOP

SCRIPTS = TOP / "scripts"
DRILL = SCRIPTS / "drill"
MODULES = TOP / "tests/clients/drills"
# The commands of an entry that hands over to a script with a body of its own.
OWN_SCRIPT = re.compile(r'exec "\$folder/([\w-]+)" "\$@"')


def entries() -> dict[str, str]:
    """The commands of each entry of the table, by the drill's name."""
    table = DRILL.read_text().partition("\ncase $name in\n")[2]
    found = re.findall(r"^([\w-]+)\)\s+(.*?)\s+;;\n(?! )", table, re.MULTILINE | re.DOTALL)
    assert len(found) > 30, "the test does not see the table"
    assert len(found) == len(dict(found)), "a name has two entries"
    return dict(found)


def own_scripts() -> dict[str, str]:
    """The drill's name for each script that an entry hands over to."""
    return {found[1]: name for name, commands in entries().items() if (found := OWN_SCRIPT.fullmatch(commands))}


def test_each_script_of_a_drill_exists_and_has_an_entry() -> None:
    assert [name for name in own_scripts() if not (SCRIPTS / name).is_file()] == []
    assert {file.name for file in SCRIPTS.glob("*-drill")} <= own_scripts().keys()


def test_the_table_runs_exactly_the_modules_that_are_programs() -> None:
    named = {module for commands in entries().values() for module in re.findall(r"-m drills\.([\w.]+)", commands)}
    programs = {
        ".".join(file.relative_to(MODULES).with_suffix("").parts).removesuffix(".__main__")
        for file in MODULES.rglob("*.py")
        if file.name == "__main__.py" or '\nif __name__ == "__main__":' in file.read_text()
    }
    assert named == programs


def test_without_arguments_it_describes_each_drill() -> None:
    listing = subprocess.run([DRILL], check=True, capture_output=True, text=True).stdout
    described = re.findall(r"^(\S+)\n    \S", listing, re.MULTILINE)
    assert described == list(entries())


def long_parts() -> list[list[str]]:
    listing = subprocess.run([SCRIPTS / "test-long", "--list"], check=True, capture_output=True, text=True).stdout
    return [line.split() for line in listing.splitlines()]


def test_the_long_command_runs_each_drill() -> None:
    scripts = re.findall(r"scripts/(?:drill )?(\S+)", " ".join(word for part in long_parts() for word in part))
    run = {own_scripts().get(script, script) for script in scripts}
    # That one needs the files of a release, and is a later step of making one.
    assert entries().keys() - run == {"release"}


def test_the_weekly_workflow_runs_each_group_of_the_long_command() -> None:
    [groups] = re.findall(r"group: \[(.*)\]", (TOP / ".github/workflows/weekly.yml").read_text())
    assert set(groups.split(", ")) == {part[0] for part in long_parts()}


def test_an_unknown_name_is_refused() -> None:
    ended = subprocess.run([DRILL, "nothing"], check=False, capture_output=True, text=True)
    assert (ended.returncode, ended.stdout) == (2, "")
    assert ended.stderr == "drill: there is no drill nothing; scripts/drill lists them\n"
