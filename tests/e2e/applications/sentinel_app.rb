# redis-rb and Sidekiq with Sentinel. It follows the protocol of sentinel_clients.py.
require "redis"
require "sidekiq"

Redis.silence_deprecations = true
SENTINELS = ENV["SENTINELS"].split.map { |address| {host: address.split(":")[0], port: address.split(":")[1].to_i} }
OPTIONS = {url: "redis://#{ENV["MASTER_NAME"]}", sentinels: SENTINELS, timeout: 10}

class Count
  include Sidekiq::Worker

  def perform
    Sidekiq.redis { |store| store.incr("sidekiq") }
  end
end

Sidekiq.configure_server { |config| config.redis = OPTIONS.merge(role: :master) }
Sidekiq.configure_client do |config|
  config.redis = OPTIONS.merge(role: :master)
  master, replica = Redis.new(OPTIONS.merge(role: :master)), Redis.new(OPTIONS.merge(role: :slave))
  steps = {write: -> { master.incr("redis-rb") }, read: -> { replica.strlen("redis-rb") }}
  steps = {write: -> { Count.perform_async }} if ARGV[0] == "sidekiq"
  $stdout.sync = true
  threads = steps.map do |kind, step|
    Thread.new do
      loop do
        step.call
        print "#{kind}\n"
      rescue => error
        print "#{kind}-error #{error.inspect}\n"
      ensure
        sleep 0.1
      end
    end
  end
  threads.each(&:join)
end
