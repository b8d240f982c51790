"""What eviction must not take for use of the data set: invalidations it causes itself, the output of clients that
maxmemory-clients closes first, the stream that a stalled replica has not read."""

import signal

from harness import encode, wait_until


def evicted(server):
    return int(server.info("stats")["evicted_keys"])


def fill(c, names, size):
    for name in names:
        c.send(encode(["SET", name, "x" * size]))
    for _ in names:
        assert c.read() == b"OK"


def test_invalidations_of_evicted_keys_evict_no_more_keys(server):
    """Each key is worth about 1 kB, and its eviction sends 10 clients 1 kB each."""
    names = ["%04d" % i + "n" * 1000 for i in range(300)]
    readers = [server.raw() for _ in range(10)]
    with server.raw() as c:
        fill(c, names, 10)
        for r in readers:
            r.cmd("HELLO", 3)
            r.cmd("CLIENT", "TRACKING", "ON")
            r.cmd("MGET", *names)
        server.config_set("maxmemory-policy", "allkeys-random")
        server.config_set("maxmemory", int(server.info("memory")["used_memory"]) - 40000)
        wait_until(lambda: evicted(server) > 0, what="some keys are evicted")
        n = evicted(server)
        assert n < 200, n


def test_subscribers_that_do_not_read_are_closed_before_keys_are_evicted(start):
    # There must be room for 6.5 MB at the start, 3 MB for clients, and the 2 MB that one more PUBLISH queues.
    s = start(["--maxmemory", "13mb", "--maxmemory-clients", "3mb", "--maxmemory-policy", "allkeys-lru"])
    subscribers = [s.raw(rcvbuf=4096) for _ in range(20)]
    with s.raw() as c:
        c.cmd("CLIENT", "NO-EVICT", "on")
        fill(c, range(50), 100000)
        for r in subscribers:
            r.cmd("SUBSCRIBE", "news")
        for _ in range(200):
            c.cmd("PUBLISH", "news", "x" * 100000)
        assert c.cmd("DBSIZE") == 50
        assert int(s.info("stats")["evicted_clients"]) > 0


def test_a_pipeline_whose_replies_nobody_reads_ends_at_the_limit(start):
    """Long before all of it has been executed."""
    s = start(["--maxmemory-clients", "3mb"])
    with s.raw() as c, s.raw(rcvbuf=4096) as greedy:
        c.cmd("SET", "k", "x" * 200000)
        greedy.send(encode(["GET", "k"]) * 200)
        wait_until(lambda: int(s.info("stats")["evicted_clients"]) == 1, what="the client is closed")
        gets = int(s.info("commandstats")["cmdstat_get"].split("=")[1].split(",")[0])
        assert gets < 60, gets


def test_the_stream_of_a_stalled_replica_evicts_no_keys(start):
    master, replica = start(["--repl-diskless-sync-delay", 0]), start()
    with master.raw() as c, replica.raw() as r:
        r.cmd("REPLICAOF", "127.0.0.1", master.port)
        wait_until(lambda: replica.info("replication")["master_link_status"] == "up", what="the replica is in sync")
        fill(c, range(50), 100000)
        c.cmd("SETRANGE", "one", 0, "x" * 50000)
        wait_until(lambda: replica.info("replication")["master_repl_offset"] ==
                   master.info("replication")["master_repl_offset"], what="the replica has everything")
        master.config_set("maxmemory-policy", "allkeys-lru")
        master.config_set("maxmemory", int(master.info("memory")["used_memory"]) + 32000)
        replica.send_signal(signal.SIGSTOP)
        try:
            for _ in range(300):
                c.cmd("SETRANGE", "one", 0, "y" * 50000)
            assert evicted(master) < 5, master.info("memory")
        finally:
            replica.send_signal(signal.SIGCONT)
