"""The recordings in tests/vectors/json, and helpers for the tests of JSON documents."""

import json
import pathlib

from harness import ROOT

ENABLED = ["--json-enabled", "yes"]
VECTORS = pathlib.Path(ROOT, "tests/vectors/json")
DOCUMENTS = json.loads((VECTORS / "documents.json").read_text())
CASES, DUMPS = ([json.loads(line) for line in (VECTORS / name).read_text().splitlines()] for name in ("commands.jsonl", "dumps.jsonl"))


def raw_bytes(text):
    return text.encode("latin-1")


def request_of(case):
    return [raw_bytes(word) for word in case["request"]]


def documents_before(case):
    document = case["doc"] and (DOCUMENTS[case["doc"][1:]] if case["doc"][0] == "@" else case["doc"])
    return {"k": document, "j": '{"n":1}', "x": None}


def setup_of(case):
    """Returns the commands that create the keys of a case."""
    return [("DEL", "k", "j", "s", "x"), ("SET", "s", "string"),
            *(("JSON.SET", key, "$", raw_bytes(text)) for key, text in documents_before(case).items() if text)]


def compact(value):
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def unordered(text):
    """Parses JSON so that the order of members does not matter, but the spelling of numbers does."""
    if text is None:
        return None
    text = text.decode("latin-1") if isinstance(text, bytes) else text
    return [json.loads(text, parse_int=lambda digits: ("number", digits), parse_float=lambda digits: ("number", digits))]
