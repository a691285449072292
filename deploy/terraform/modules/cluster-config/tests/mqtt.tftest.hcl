# The MQTT listener.

variables {
  tls     = { ca = "/etc/trunkline/tls/ca.pem", cert = "/etc/trunkline/tls/broker.pem", key = "/etc/trunkline/tls/broker.pem" }
  client  = { ca = "ca.pem" }
  brokers = { "1" = { host = "b1.example", bind = "::" }, "2" = { host = "b2.example", mqtt_port = 443 }, "3" = { host = "b3.example" } }
}

run "off_by_default" {
  command = plan
  assert {
    condition     = output.mqtt_addresses == null && output.mqtt_websocket_urls == null && !can(yamldecode(output.configurations["1"]).mqtt)
    error_message = "the listener must be off unless it is configured"
  }
}

run "with_tls" {
  command = plan
  variables {
    mqtt = {}
  }
  assert {
    condition     = yamldecode(output.configurations["1"]).mqtt == { tls_listen = "[::]:8883" }
    error_message = "the listener must bind the broker's bind address, and serve nothing but TLS"
  }
  assert {
    condition     = output.mqtt_addresses == "b1.example:8883,b2.example:443,b3.example:8883" && output.mqtt_quic_addresses == null
    error_message = "clients must get the address of every broker"
  }
}

run "all_transports" {
  command = plan
  variables {
    mqtt = { websocket = true, quic = true }
  }
  assert {
    condition = yamldecode(output.configurations["1"]).mqtt == {
      tls_listen = "[::]:8883", websocket_listen = "[::]:8083", websocket_tls = true, quic_listen = "[::]:14567"
    }
    error_message = "WebSocket must use TLS too"
  }
  assert {
    condition     = startswith(output.mqtt_websocket_urls, "wss://b1.example:8083/mqtt,") && startswith(output.mqtt_quic_addresses, "b1.example:14567,")
    error_message = "clients must get the addresses of every transport"
  }
}

run "in_plain_text" {
  command = plan
  variables {
    mqtt = {
      tls   = false, websocket = true, websocket_origins = ["https://app.example"], topic = "devices",
      rules = ["meters/{key}/reading=readings"], max_session_expiry = "24h", max_connections = 5000,
    }
  }
  assert {
    condition = yamldecode(output.configurations["3"]).mqtt == {
      listen            = "b3.example:1883", websocket_listen = "b3.example:8083", allow_plaintext = true,
      websocket_origins = ["https://app.example"], topic = "devices",
      rules             = ["meters/{key}/reading=readings"], max_session_expiry = "24h", max_connections = 5000,
    }
    error_message = "the broker must get every setting"
  }
  assert {
    condition     = startswith(output.mqtt_websocket_urls, "ws://b1.example:8083/mqtt,")
    error_message = "the URLs must not promise TLS"
  }
}

run "plain_text_with_client_certificates" {
  command = plan
  variables {
    tls  = { ca = "/ca.pem", cert = "/broker.pem", key = "/broker.pem", client_ca = "/clients.pem" }
    mqtt = { tls = false }
  }
  expect_failures = [var.mqtt]
}

run "port_of_the_kafka_listener" {
  command = plan
  variables {
    brokers = { "1" = { host = "b1.example", mqtt_port = 9092 } }
    kafka   = {}
    mqtt    = {}
  }
  expect_failures = [var.mqtt]
}

run "port_out_of_range" {
  command = plan
  variables {
    brokers = { "1" = { host = "b1.example", mqtt_port = 0 } }
    mqtt    = {}
  }
  expect_failures = [var.mqtt]
}

run "origins_without_websocket" {
  command = plan
  variables {
    mqtt = { websocket_origins = ["https://app.example"] }
  }
  expect_failures = [var.mqtt]
}

run "wildcard_in_a_rule" {
  command = plan
  variables {
    mqtt = { rules = ["meters/+/{key}=readings"] }
  }
  expect_failures = [var.mqtt]
}

run "topic_with_a_slash" {
  command = plan
  variables {
    mqtt = { topic = "a/b" }
  }
  expect_failures = [var.mqtt]
}

run "expiry_in_days" {
  command = plan
  variables {
    mqtt = { max_session_expiry = "7d" }
  }
  expect_failures = [var.mqtt]
}

run "no_connections" {
  command = plan
  variables {
    mqtt = { max_connections = 0 }
  }
  expect_failures = [var.mqtt]
}
