doc: "Gets (linearizable, except in NATS KV) of 10 000 keys at random, 256 B, 4 clients with 16 calls in flight each"

operation: get
topics: 1
partitionsPerTopic: 1
replicas: 3
nodes: 3
messageSize: 256
keyDistributor: RANDOM_NANO
# Values differ, so that no system gains by compressing a batch of them.
useRandomizedPayloads: true
randomBytesRatio: 1
randomizedPayloadPoolSize: 10000

producersPerTopic: 4
loop: closed
maxInFlight: 16

warmup: 2s
duration: 10s
