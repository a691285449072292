tls: {existingSecret: prod-tls}
safeStopSeconds: 600
zones: {spread: DoNotSchedule}
external: {domain: mq.example, udp: true}
listeners:
  kafka-inside: {protocol: kafka, port: 9092}
  kafka-outside: {protocol: kafka, port: 9094, external: true}
  outside: {protocol: native, port: 7500, external: true}
  devices: {protocol: mqtt, port: 8883, external: true, tlsSecret: prod-tls}
config:
  log: {format: text}
  alarms: {topic: alarms}
  auth: {audit_topic: audit}
extraEnv:
  - {name: TRUNKLINE_VERSION, value: unrelated}
  - {name: GOMAXPROCS, value: "1"}
monitoring: {dashboards: true}
definitionSecrets: [billing]
definitions:
  topics:
    - {name: calls, partitions: 6, retention: 7d}
  identities:
    - name: billing
      token_file: secrets/billing/token
      grants:
        - {role: publish, topics: "*"}
        - {role: consume, topics: calls}
