"""django-redis: the cache's operations on many keys, counters, locks and patterns."""

from django.conf import settings
from django.core.cache import cache

from rounds import URL, serve


def play_round(n):
    pages = {f"page:{n}:{i}": {"round": n, "number": i} for i in range(12)}
    cache.set_many(pages, timeout=3600)
    assert cache.get_many([*pages, "missing"]) == pages
    assert sorted(cache.keys("page:*")) == sorted(pages)
    with cache.lock(f"lock:{n}", timeout=600):
        assert cache.add("rounds", 0, timeout=None) == (n == 1)
        assert cache.incr("rounds") == n
    assert cache.delete_many(list(pages)[:6]) == 6
    cache.delete_pattern("page:*", itersize=1000)
    assert cache.get_many(list(pages)) == {}


def configure():
    settings.configure(CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL}})


if __name__ == "__main__":
    configure()
    serve(play_round)
