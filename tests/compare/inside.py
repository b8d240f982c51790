"""inside.py SCENARIO CONDITIONS PROGRAM HELPERS DIRECTORY: the first process of one run's namespaces. It saves the logs and the result."""

import json
import os
import pathlib
import shutil
import sys

# The runs share their compiled modules, outside the source tree.
sys.dont_write_bytecode, sys.pycache_prefix = False, sys.argv[4]
TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path += [str(TESTS / "drill"), str(TESTS)]

import catalog  # noqa: E402
import hosts  # noqa: E402
import seeded  # noqa: E402
from base import LOGS  # noqa: E402
from conditions import Conditions  # noqa: E402


def main(name, conditions, program, helpers, directory):
    scenario = seeded.choose(int(name[5:])) if name.startswith("seed-") else catalog.load()[name]
    hosts.prepare_mounts(pathlib.Path(helpers))
    result = scenario.topology(program, Conditions(*conditions.split(",")), scenario.settings, **scenario.options).run(scenario.play)
    shutil.copytree(LOGS, directory, dirs_exist_ok=True)
    pathlib.Path(directory, "result.json").write_text(json.dumps(result))
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
