doc: "Catch-up read: 1 GB of 1 KiB messages is published while nobody reads, then 1 consumer drains it"

topics: 1
partitionsPerTopic: 8
replicas: 3
nodes: 3
messageSize: 1024

producersPerTopic: 4
loop: closed
producerRate: 0
consumerBacklogSizeGB: 1
stopProducersAtBacklog: true
subscriptionsPerTopic: 1
consumerPerSubscription: 1

# The work decides how long this takes. The first reads let Java compile the code that serves them.
warmupReads: 2
warmup: 0s
duration: 10s
