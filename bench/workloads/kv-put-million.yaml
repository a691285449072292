doc: "As kv-put, with a million keys"

operation: put
topics: 1
partitionsPerTopic: 1
replicas: 3
nodes: 3
messageSize: 256
keyDistributor: RANDOM_NANO
keyCount: 1000000
# Values differ, so that no system gains by compressing a batch of them.
useRandomizedPayloads: true
randomBytesRatio: 1
randomizedPayloadPoolSize: 10000

producersPerTopic: 4
loop: closed
maxInFlight: 16

warmup: 2s
duration: 10s
