# Sidekiq: jobs on several queues, a scheduled job and the statistics. It follows the protocol of rounds.py.
require "sidekiq"
require "sidekiq/api"
require "timeout"

Redis.silence_deprecations = true

class CountRun
  include Sidekiq::Worker

  def perform(name)
    Sidekiq.redis { |store| store.incr("sidekiq-runs:#{name}") }
  end
end

def play_round(n)
  queues = %w[critical default mail low]
  queues.drop(1).each { |queue| CountRun.set(queue: queue).perform_async("#{n}:#{queue}") }
  CountRun.set(queue: queues[0]).perform_in(3600, "#{n}:#{queues[0]}")
  raise "wrong statistics" unless Sidekiq::Stats.new.scheduled_size == 1
  Sidekiq::ScheduledSet.new.each(&:add_to_queue)
  keys = queues.map { |queue| "sidekiq-runs:#{n}:#{queue}" }
  Timeout.timeout(60) { sleep 0.02 until Sidekiq.redis { |store| store.mget(keys) }.all? }
end

# A failover on a busy machine can take longer than the default timeout of five seconds.
Sidekiq.configure_server { |config| config.redis = {network_timeout: 60} }
Sidekiq.configure_client do |config|
  config.redis = {network_timeout: 60}
  $stdout.sync = true
  $stdin.each_line do |line|
    play_round(line.to_i)
    puts "ok"
  end
end
