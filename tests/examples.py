#!/usr/bin/python3
"""examples.py PAGE HEADING N: prints the Nth code block directly under a heading of the manual, for tests to run."""

import pathlib
import re
import sys
import textwrap
from typing import Iterator, NamedTuple

ROOT = pathlib.Path(__file__).resolve().parent.parent
PART = re.compile(r"""^(?P<level>\#+)\ (?P<heading>[^\n]*)$
                    | ^```(?P<language>\w*)\n(?P<fenced>.*?)^```$
                    | (?<=\n\n)(?P<indented>(?:\ {4}[^\n]*\n)+)""", re.M | re.S | re.X)


class Block(NamedTuple):
    headings: tuple[str, ...]   # from the title of the page down to the block's own section
    language: str               # empty if the block is indented or names none
    text: str


def code_blocks(markdown: str) -> Iterator[Block]:
    headings: tuple[str, ...] = ()
    for part in PART.finditer(markdown):
        if part["level"]:
            headings = (*headings[:len(part["level"]) - 1], part["heading"])
        else:
            yield Block(headings, part["language"] or "", part["fenced"] or textwrap.dedent(part["indented"] or ""))


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    page, heading, number = sys.argv[1:]
    found = [block for block in code_blocks((ROOT / page).read_text("utf-8")) if block.headings[-1] == heading]
    if not 1 <= int(number) <= len(found):
        sys.exit("%s has no code block %s under '%s'" % (page, number, heading))
    print(found[int(number) - 1].text, end="")


if __name__ == "__main__":
    main()
