doc: "As sustained-1k, over 256 partitions"

topics: 1
partitionsPerTopic: 256
replicas: 3
nodes: 3
messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 1.0
randomizedPayloadPoolSize: 10000

producersPerTopic: 4
loop: closed
producerRate: 0
# Every system gets the window that the Kafka driver has by default.
maxInFlight: 50000
subscriptionsPerTopic: 0

warmup: 60s
duration: 10s
