doc: "Publish throughput, 1 KiB of random bytes, 4 producers with the client's own pipelining"

topics: 1
partitionsPerTopic: 8
replicas: 3
nodes: 3
messageSize: 1024
useRandomizedPayloads: true
randomBytesRatio: 1.0
randomizedPayloadPoolSize: 10000

producersPerTopic: 4
loop: closed
producerRate: 0
subscriptionsPerTopic: 0

warmup: 2s
duration: 10s
