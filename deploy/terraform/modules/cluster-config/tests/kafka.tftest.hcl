# The Kafka listener.

variables {
  tls     = { ca = "/etc/trunkline/tls/ca.pem", cert = "/etc/trunkline/tls/broker.pem", key = "/etc/trunkline/tls/broker.pem" }
  client  = { ca = "ca.pem" }
  brokers = { "1" = { host = "b1.example", bind = "::" }, "2" = { host = "b2.example", kafka_port = 9093 }, "3" = { host = "b3.example" } }
}

run "off_by_default" {
  command = plan
  assert {
    condition     = output.kafka_bootstrap == null && !can(yamldecode(output.configurations["1"]).kafka)
    error_message = "the listener must be off unless it is configured"
  }
}

run "with_tls" {
  command = plan
  variables {
    kafka = {}
  }
  assert {
    condition     = yamldecode(output.configurations["1"]).kafka == { listen = "[::]:9092", advertise = "b1.example:9092", tls = true }
    error_message = "the listener must bind the broker's bind address, advertise its host and use TLS"
  }
  assert {
    condition     = output.kafka_bootstrap == "b1.example:9092,b2.example:9093,b3.example:9092"
    error_message = "clients must get the address of every broker"
  }
}

run "in_plain_text" {
  command = plan
  variables {
    kafka = { tls = false, auto_create_topics = true, default_partitions = 6 }
  }
  assert {
    condition = yamldecode(output.configurations["2"]).kafka == {
      listen = "b2.example:9093", advertise = "b2.example:9093", allow_plaintext = true, auto_create_topics = true, default_partitions = 6
    }
    error_message = "the broker must get every setting"
  }
}

run "plain_text_with_client_certificates" {
  command = plan
  variables {
    tls   = { ca = "/ca.pem", cert = "/broker.pem", key = "/broker.pem", client_ca = "/clients.pem" }
    kafka = { tls = false }
  }
  expect_failures = [var.kafka]
}

run "port_in_use" {
  command = plan
  variables {
    brokers = { "1" = { host = "b1.example", kafka_port = 7402 } }
    kafka   = {}
  }
  expect_failures = [var.kafka]
}

run "no_partitions" {
  command = plan
  variables {
    kafka = { default_partitions = 0 }
  }
  expect_failures = [var.kafka]
}
