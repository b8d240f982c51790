"""Every directive is classified: new nodes either get the cluster's value or keep their own.

If this fails for a new directive, decide whether clients or the data would suffer on a node that lacks its value. If so, add it to
DIRECTIVE_SHARED in tools/slots/settings/directives.c. If it describes one node, such as an address or a file, add it to
DIRECTIVE_LOCAL there. Otherwise, add it to OWN_CHOICE."""

import ctypes
import fnmatch
import pathlib
import re
import subprocess

import pytest

from harness import ROOT

pytestmark = pytest.mark.ouro_only

# These are local too, but the nodes usually agree on them, so `ouro-slots config` shows a difference.
OWN_CHOICE = {
    "The operator secures each node before it joins.":
        "requirepass cluster-secret cluster-bus-port-protected-mode protected-mode enable-*-command enable-protected-configs "
        "sanitize-dump-payload tls-auth-* tls-auto-reload-interval tls-cipher* tls-cluster tls-prefer-server-ciphers tls-protocols "
        "tls-replication tls-session-*",
    "It depends on the host, its network or its process manager.":
        "cluster-enabled databases cluster-preferred-endpoint-type locale-collate io-backend io-threads* tcp-backlog tcp-keepalive "
        "timeout socket-mark-id disable-thp jemalloc-bg-thread oom-score-adj* ignore-warnings shutdown-* hz dynamic-hz",
    "It divides the node's own memory or disk. Only a node without maxmemory gets that limit.":
        "maxmemory maxmemory-clients maxclients client-output-buffer-limit tracking-table-max-keys cluster-link-sendbuf-limit "
        "repl-backlog-* cluster-slot-migration-evict",
    "It trades speed against memory, and changes no result.":
        "*-max-listpack-* set-max-intset-entries list-compress-depth stream-node-max-* hll-sparse-max-bytes lazyfree-* lfu-* "
        "maxmemory-samples maxmemory-eviction-tenacity active-defrag-* active-expire-effort activedefrag activerehashing auto-compaction",
    "It concerns how the node writes and reads its own files.":
        "rdb-del-sync-files rdb-save-* rdb-skip-unsupported-keys rdbchecksum rdbcompression snapshot-method aof-load-* "
        "aof-rewrite-incremental-fsync aof-use-rdb-preamble auto-aof-rewrite-* no-appendfsync-on-rewrite",
    "It concerns one link or one replica, which may have a special purpose.":
        "repl-diskless-* repl-disable-tcp-nodelay repl-ping-replica-period repl-timeout replica-lazy-flush replica-read-only "
        "replica-ignore-* replica-on-unknown-command propagation-error-behavior strong-bootstrap cluster-allow-replica-migration "
        "cluster-migration-barrier slot-migration-max-failover-repl-bytes",
    "It affects only logs and diagnostics.":
        "loglevel syslog-enabled syslog-facility crash-*-enabled always-show-logo set-proc-title proc-title-template acllog-max-len "
        "slowlog-* commandlog-large-* commandlog-*-larger-than latency-* backup-max-age cluster-slot-migration-log-max-len",
}


class Bytes(ctypes.Structure):
    _fields_ = [("p", ctypes.c_char_p), ("n", ctypes.c_size_t)]


def test_every_directive_is_either_shared_or_local(start, tmp_path):
    source, library = pathlib.Path(ROOT, "tools/slots/settings/directives.c"), tmp_path / "directives.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-I", ROOT, source, ROOT + "/common/glob.c", ROOT + "/common/work.c",
                    "-o", library], check=True)
    traits, directive_is = re.findall(r"(?m)^    DIRECTIVE_(\w+),", source.with_suffix(".h").read_text()), ctypes.CDLL(str(library)).directive_is
    directive_is.restype = ctypes.c_bool

    def having(trait):
        return {name for name in names if directive_is(Bytes(name.encode(), len(name)), traits.index(trait))}
    with start().raw() as c:
        names = {name.decode() for name in c.cmd("CONFIG", "GET", "*")[::2]}
    names -= having("ALIAS")
    shared, local = having("SHARED"), having("LOCAL")
    matches = {pattern: fnmatch.filter(names, pattern) for patterns in OWN_CHOICE.values() for pattern in patterns.split()}
    own = {name for found in matches.values() for name in found}
    assert sorted(names - shared - local - own) == [], "see the top of this file"
    assert sorted(own & (shared | local)) == []
    assert [pattern for pattern, found in matches.items() if not found] == []
