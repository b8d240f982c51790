"""Random requests get the same replies and leave the same data as in the latest release.

OURO_RANDOM_REQUESTS sets the total number of requests, and OURO_RANDOM_SEED the first seed. Each episode has its own seed.
"""

import os
import random

import pytest

import release_requests as families
import releases
from harness import preload, wait_until
from release_comparison import Comparison

RELEASE = releases.LATEST
REQUESTS = int(os.environ.get("OURO_RANDOM_REQUESTS", "30000"))
FIRST_SEED = int(os.environ.get("OURO_RANDOM_SEED", "1"))

# Each family has its percentage of the requests.
SHARES = {"options": 39, "keys": 12, "acl": 18, "globs": 5, "quoting": 1, "msgpack": 4, "functions": 3, "transactions": 7,
          "sets": 3, "lists": 3, "hyperloglogs": 1, "polygons": 2, "sort_in_cluster": 1, "failover": 1}

pytestmark = [pytest.mark.ouro_only, releases.needs(RELEASE)]


@pytest.fixture(scope="module")
def stopped_clock(tmp_path_factory):
    return preload("stopped_clock", tmp_path_factory.mktemp("clock"))


@pytest.mark.parametrize("family", SHARES)
def test_replies_and_data_match_the_release(family, stopped_clock):
    in_cluster = family == "sort_in_cluster"
    args = ["--cluster-enabled", "yes"] if in_cluster else []
    with Comparison(releases.program(RELEASE), stopped_clock, args, with_stream=family == "options") as comparison:
        for side in comparison.sides * in_cluster:
            assert side.client.cmd("CLUSTER", "ADDSLOTSRANGE", 0, 16383) == b"OK"
        for side in comparison.sides * in_cluster:
            wait_until(lambda: side.client.cmd("DEL", "l1") == 0, 30)
        sent, errors, seed = 0, 0, FIRST_SEED
        while sent < REQUESTS * SHARES[family] / 100:
            requests = getattr(families, family)(random.Random(seed))
            try:
                errors += comparison.run(requests).count(b"\r\n-ERR")
            except AssertionError:
                print(f"Repeat with OURO_RANDOM_SEED={seed}.")
                raise
            sent, seed = sent + len(requests), seed + 1
    print(f"{family}: {sent} requests, {errors} errors, seeds {FIRST_SEED} to {seed - 1}")
    assert errors < 0.8 * sent or family == "failover", "too few requests were valid"
