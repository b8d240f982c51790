"""RQ: jobs on several queues, a dependency (WATCH), and emptying a queue (a script with undeclared keys)."""

import redis
import rq

from rounds import QUEUES, URL, serve, wait_for

store = redis.Redis.from_url(URL)


def count_run(name):
    return store.incr("rq-runs:" + name)


def play_round(n):
    unserved = rq.Queue("unserved", connection=store)
    dropped = [unserved.enqueue("rq_app.count_run", "never") for _ in range(3)]
    assert unserved.empty() == 3 and store.exists(*(job.key for job in dropped)) == 0

    # The first job is enqueued last, so that the others always have to wait for it.
    queues = [rq.Queue(name, connection=store) for name in QUEUES]
    first = queues[0].create_job("rq_app.count_run", args=[f"{n}:{QUEUES[0]}"])
    first.save()
    others = [queue.enqueue("rq_app.count_run", f"{n}:{queue.name}", depends_on=first) for queue in queues[1:]]
    queues[0].enqueue_job(first)
    for job in first, *others:
        wait_for(lambda: job.get_status() == "finished")
        assert job.return_value() == 1
    wait_for(lambda: [worker.get_state() for worker in rq.Worker.all(connection=store)] == ["idle"])


if __name__ == "__main__":
    serve(play_round)
