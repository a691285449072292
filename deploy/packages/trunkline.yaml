# The configuration of this broker: man trunklined has all keys, `trunklined --config FILE --print-config` shows what is in force.
# The broker reads it when it starts. Fix `cluster` and `broker` before the first start: they cannot change later.

data_dir: /var/lib/trunkline

# The two lines that a broker on its own needs. It serves this machine alone.
#cluster: prod
#broker: 1

# To protect the admin port, and for an audit topic or an identity provider, see the keys admin_* and auth.* in man trunklined.

# A broker of three that other machines reach: the same members on all of them, each with its own `broker` above.
#members:
#  - {id: 1, listen: "b1.example:7400", raft: "b1.example:7401", admin: "b1.example:7402"}
#  - {id: 2, listen: "b2.example:7400", raft: "b2.example:7401", admin: "b2.example:7402"}
#  - {id: 3, listen: "b3.example:7400", raft: "b3.example:7401", admin: "b3.example:7402"}
#zone: a
#tls:
#  ca: /etc/trunkline/tls/ca.pem
#  cert: /etc/trunkline/tls/broker.pem
#  key: /etc/trunkline/tls/broker-key.pem   # root:trunkline 0640
#auth:
#  access_control: true                     # clients must say who they are, see `trunkline access --help`
#kafka:                                     # for Kafka clients; open this TCP port to them in the firewall
#  listen: 0.0.0.0:9092
#  tls: true
#mqtt:                                      # for devices and browsers; open these TCP ports to them in the firewall
#  tls_listen: 0.0.0.0:8883
#  websocket_listen: 0.0.0.0:8083
#  websocket_tls: true
#alarms:
#  topic: alarms                            # `trunkline alarms list` shows what is wrong, and since when
