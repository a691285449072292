# Each message is delivered once, so the processor time per message is also that per delivery.
doc: "2000 subscribers, each with a connection and a filter for its own key, 500 messages a second in all, 256 B"

topics: 1
partitionsPerTopic: 1
replicas: 3
nodes: 3
messageSize: 256

producersPerTopic: 1
loop: open
producerRate: 500
subscriptionsPerTopic: 1
consumerPerSubscription: 2000
keyFilters: true

warmup: 4s
duration: 10s
