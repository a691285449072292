# The most urgent class is a fifth of the capacity, the first two are four fifths, and the last two cannot fit.
doc: "Four priority classes at four times the measured capacity, and then a light load again, 256 B, 1 consumer"

topics: 1
partitionsPerTopic: 8
replicas: 3
nodes: 3
messageSize: 256

producersPerTopic: 4
subscriptionsPerTopic: 1
consumerPerSubscription: 1

overloadFactor: 4
classes:
  - {priority: 0, share: 0.05}
  - {priority: 10, share: 0.15}
  - {priority: 20, share: 0.30}
  - {priority: 30, share: 0.50}
rateFraction: 0.2

warmup: 3s
duration: 10s
recovery: 5s
