"""Builds wheels, and follows the advice on installing them."""

import zipfile
from pathlib import Path

from orchestration import installation

ROOT = Path(installation.__file__).parents[1]
PROGRAM = f"""
import sys
sys.path.append({str(ROOT)!r})
from orchestration.installation import command_to_install

def main():
    try:
        import first, second
    except ModuleNotFoundError as error:
        print(command_to_install(error.name))
"""


def write_wheel(folder, name, code="def main(): pass"):
    path, info = folder / f"{name}-1-py3-none-any.whl", f"{name}-1.dist-info"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{name}.py", code)
        wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n")
        wheel.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        wheel.writestr(f"{info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n")
        wheel.writestr(f"{info}/RECORD", "")
    return path


def follow_advice_of_runner(shell, runner, arguments):
    command = f"{runner} {arguments}"
    for missing in ("first", "second"):
        beginning = shell(command).splitlines()[-1].partition(" ...")[0]
        assert beginning == f"{runner} --with {missing}"
        command = beginning + command.removeprefix(runner)
    assert "--with" not in shell(command)
