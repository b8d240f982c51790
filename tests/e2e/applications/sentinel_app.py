"""redis-py and Celery with Sentinel. It follows the protocol of sentinel_clients.py."""

import os
import sys
import threading
import time

import redis.sentinel

NAME, ADDRESSES = os.environ["MASTER_NAME"], os.environ["SENTINELS"].split()
sentinel = redis.sentinel.Sentinel([(host, int(port)) for host, port in (address.split(":") for address in ADDRESSES)], socket_timeout=10)
master, replica = sentinel.master_for(NAME), sentinel.slave_for(NAME)
steps = {"write": lambda: master.incr("redis-py"), "read": lambda: replica.strlen("redis-py")}

if sys.argv[1:] != ["redis-py"]:
    import celery

    app = celery.Celery("sentinel_app", broker=";".join("sentinel://" + address for address in ADDRESSES))
    app.conf.task_default_queue = "jobs"
    app.conf.broker_transport_options = {"master_name": NAME, "socket_timeout": 10}

    @app.task(name="count")
    def count():
        master.incr("celery")

    steps = {"write": count.delay}


def repeat(kind, step):
    while True:
        try:
            step()
            line = kind
        except Exception as error:
            line = "%s-error %r" % (kind, error)
        os.write(sys.stdout.fileno(), line.encode() + b"\n")
        time.sleep(0.1)


if __name__ == "__main__":
    if "read" in steps:
        threading.Thread(target=repeat, args=("read", steps["read"]), daemon=True).start()
    repeat("write", steps["write"])
