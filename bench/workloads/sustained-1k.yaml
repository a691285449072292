doc: "Sustained publish throughput, 1 KiB of random bytes, 4 producers with 50 000 messages in flight each"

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
# Every system gets the window that the Kafka driver has by default.
maxInFlight: 50000
subscriptionsPerTopic: 0

warmup: 60s
duration: 10s
