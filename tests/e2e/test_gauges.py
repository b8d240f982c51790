"""tools/gauges fails for a file that includes or calls a higher layer (docs/architecture.md, Layers)."""

import os
import shutil
import subprocess
import sys

import pytest

from harness import ROOT

TREE = {
    "common/buf.h": "void buf_free(void);\n",
    "cluster/cluster.h": "void cluster_step(void);\n",
    "server/io.h": "void io_run(void);\n",
    "server/loop/loop.c": '#include "server/io.h"\nvoid io_run(void)\n{\n}\n',
    "server/keyspace/keyspace.h": "void ks_find(void);\n",
    "server/base/call.h": "void block_on_keys(void);\n",
    "server/base/parts.h": "struct node;\n",
    "server/clients/blocked.c": '#include "server/base/call.h"\nvoid block_on_keys(void)\n{\n}\n',
    "server/request/dispatch.h": "void dispatch_run(void);\n",
    "server/request/upcalls.h": "void node_evict(void);\n",
    "server/request/gates.c": '#include "server/request/upcalls.h"\n',
    "server/drivers/cluster/cluster.h": '#include "cluster/cluster.h"\n',
    "server/node.h": "void node_run(void);\n",
    "server/node.c": '#include "server/request/upcalls.h"\nvoid node_evict(void)\n{\n}\n',
    "server/commands/data/string.c": '#include "server/base/call.h"\n#include "server/keyspace/keyspace.h"\n',
    "server/commands/admin/info_cmd.c": '#include "server/node.h"\n',
}


def gauges(folder, changes):
    for path, text in {**TREE, **changes}.items():
        os.makedirs(folder / os.path.dirname(path), exist_ok=True)
        (folder / path).write_text(text)
    os.makedirs(folder / "tools")
    tool = shutil.copy(os.path.join(ROOT, "tools/gauges"), folder / "tools/gauges")
    done = subprocess.run([sys.executable, tool], capture_output=True, text=True)
    return done.returncode, [line for line in done.stdout.split("\n") if line.startswith("BROKEN")]


def test_each_folder_may_use_what_is_below_it(tmp_path):
    assert gauges(tmp_path, {}) == (0, [])


@pytest.mark.parametrize("path, text, about", [
    ("server/base/stats.c", '#include "server/request/dispatch.h"\n', "server/request/dispatch.h"),
    ("server/request/route.c", '#include "server/drivers/cluster/cluster.h"\n', "server/drivers/cluster/cluster.h"),
    ("server/drivers/cluster/bus.c", '#include "server/node.h"\n', "server/node.h"),
    ("server/node.c", '#include "server/commands/data/bits.h"\n', "server/commands/data/bits.h"),
    ("server/commands/data/hash.c", '#include "server/base/parts.h"\n', "server/base/parts.h"),
    ("server/keyspace/db.c", '#include "server/io.h"\n', "server/io.h"),
    ("cluster/vote.c", '#include "server/base/parts.h"\n', "server/base/parts.h"),
    ("server/request/gates.h", "int gates_pass(void);\nvoid node_evict(void);\n", "node_evict()"),
    ("server/request/gates.c", "void node_evict(void);\n", "node_evict()"),
])
def test_what_points_upwards_is_reported(tmp_path, path, text, about):
    code, broken = gauges(tmp_path, {path: text, "server/commands/data/bits.h": ""})
    assert code == 1 and len(broken) == 1, broken
    assert path in broken[0] and about in broken[0]


def test_the_upcalls_of_all_folders_share_one_limit(tmp_path):
    disk = "".join(f"void upcall_{i}(void);\n" for i in range(100))
    code, broken = gauges(tmp_path, {"server/disk/upcalls.h": disk})
    assert code == 1 and len(broken) == 1 and "101 functions" in broken[0], broken


@pytest.mark.parametrize("path, owner, text", [
    ("server/drivers/migration/moves.c", "server/clients/wait.c", "c->flags |= CLIENT_HELD;\n"),
    ("server/request/gates.c", "server/clients/wait.c", "c->flags &= ~(unsigned)(CLIENT_MULTI | CLIENT_BLOCKED);\n"),
    ("server/disk/aof.c", "server/loop/jobs.c", 'thread_start("sync", run, NULL);\n'),
    ("server/observe/doctor.c", "server/loop/handshakes.c", "helper_start(&helper);\n"),
])
def test_a_second_mechanism_is_reported(tmp_path, path, owner, text):
    code, broken = gauges(tmp_path, {path: text, owner: text})
    assert code == 1 and len(broken) == 1 and path in broken[0], broken
