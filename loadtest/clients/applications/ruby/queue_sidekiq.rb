# Sidekiq: a worker process with several queues, their priorities, delayed jobs, retries, dead jobs and statistics.

require "sidekiq"
require "sidekiq/api"

class Note
  include Sidekiq::Worker

  def perform(text)
    Sidekiq.redis { |redis| redis.rpush("sidekiq-notes", text) }
  end
end

class Broken
  include Sidekiq::Worker

  def perform
    raise "no good"
  end
end

def expect(got, wanted)
  raise "got #{got.inspect}, wanted #{wanted.inspect}" unless got == wanted
end

def eventually(what)
  deadline = Time.now + 60
  sleep 0.05 until yield || (Time.now > deadline && raise("not in 60 seconds: #{what}"))
end

def notes
  Sidekiq.redis { |redis| redis.lrange("sidekiq-notes", 0, -1) }
end

def check
  queues = %w[critical default mailers low]
  Sidekiq.redis { |redis| redis.del("sidekiq-notes") }
  [Sidekiq::RetrySet, Sidekiq::DeadSet].each { |set| set.new.clear }
  Sidekiq::Stats.new.reset
  queues.reverse_each { |queue| 3.times { |i| Note.set(queue: queue).perform_async("#{queue} #{i}") } }
  expect(queues.map { |queue| Sidekiq::Queue.new(queue).size }, [3, 3, 3, 3])

  # With one thread, the jobs run in the order of their queues.
  worker = spawn("sidekiq", "-r", File.expand_path(__FILE__), "-c", "1", *queues.flat_map { |queue| ["-q", queue] })
  eventually("the jobs have run") { notes.size == 12 }
  expect(notes, queues.flat_map { |queue| 3.times.map { |i| "#{queue} #{i}" } })

  # Now the worker waits for all queues at once.
  Sidekiq::Client.push_bulk("class" => Note, "queue" => "low", "args" => 20.times.map { |i| ["bulk #{i}"] })
  Note.set(queue: "mailers").perform_in(1, "late")
  Broken.perform_async
  Broken.set(retry: 0).perform_async
  eventually("the delayed job has run") { notes.size == 33 }
  expect(notes.drop(12).sort, (20.times.map { |i| "bulk #{i}" } + ["late"]).sort)
  eventually("the failed jobs are listed") { [Sidekiq::RetrySet.new.size, Sidekiq::DeadSet.new.size] == [1, 1] }
  eventually("the statistics are written") { Sidekiq::Stats.new.processed >= 35 }
  expect(Sidekiq::ProcessSet.new.map { |process| process["queues"] }, [queues])
ensure
  Process.kill("TERM", worker) && Process.wait(worker) if worker
end

unless Sidekiq.server?
  ENV["REDIS_URL"] = "redis://#{ARGV[0]}"
  check
  expect(Sidekiq::ProcessSet.new.size, 0)
end
