doc: "Catch-up read: 1 consumer drains 400 MB while 4 producers publish messages of 1 KiB as fast as they can"

topics: 1
partitionsPerTopic: 8
replicas: 3
nodes: 3
messageSize: 1024

producersPerTopic: 4
loop: closed
producerRate: 0
consumerBacklogSizeGB: 0.4
subscriptionsPerTopic: 1
consumerPerSubscription: 1

# There is no warm-up. The consumer is measured until it has caught up, or for the duration.
warmup: 0s
duration: 10s
