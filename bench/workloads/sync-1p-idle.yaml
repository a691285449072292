doc: "As sync-1p, beside 2000 idle partitions"

topics: 1
partitionsPerTopic: 8
idlePartitions: 2000
replicas: 3
nodes: 3
messageSize: 256

producersPerTopic: 1
loop: closed
producerRate: 0
maxInFlight: 1
subscriptionsPerTopic: 0

# The new partitions need some time to become idle.
warmup: 20s
duration: 10s
