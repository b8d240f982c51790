# Rails' cache store: a write and a read, and then `clear`, which hides errors from the application.
require "active_support"
require "active_support/cache"
require "active_support/core_ext"

cache = ActiveSupport::Cache::RedisCacheStore.new(url: ENV.fetch("REDIS_URL"), read_timeout: 60, write_timeout: 60, connect_timeout: 60)
cache.write("page", "rails")
raise "the value was not cached" unless cache.read("page") == "rails"
cache.clear
raise "the cache was not cleared" if cache.read("page")
