# Each partition gets a message every 2 s, so some of the victim's partitions have one waiting at any moment.
doc: "The node that leads most of 1000 partitions is killed (SIGKILL) 5 times at 500 messages a second, 256 B"

topics: 1
partitionsPerTopic: 1000
replicas: 3
nodes: 3
messageSize: 256

producersPerTopic: 1
loop: open
producerRate: 500
subscriptionsPerTopic: 1
consumerPerSubscription: 1

warmup: 3s
duration: 30s

faults:
  - kind: kill
    node: 0 # the one that leads most partitions
    at: 1s
    hold: 3s
    repeat: 5
    every: 2s
