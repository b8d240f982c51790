"""Celery with Redis as its broker and result backend: tasks on several queues, and a chord."""

import celery
import redis

from rounds import QUEUES, URL, serve

app = celery.Celery("celery_app", broker=URL, backend=URL)
store = redis.Redis.from_url(URL)


@app.task
def count_run(name):
    return store.incr("celery-runs:" + name)


@app.task
def total(numbers):
    return sum(numbers)


def play_round(n):
    tasks = [count_run.s(f"{n}:{queue}").set(queue=queue) for queue in QUEUES]
    assert celery.chord(tasks)(total.s().set(queue="default")).get(timeout=60) == len(QUEUES)


if __name__ == "__main__":
    serve(play_round)
