output "context_file" {
  description = "The client's context file: export TRUNKLINE_CONTEXT=$(terraform output -raw context_file)."
  value       = module.membership.context_file
}

output "brokers" {
  description = "Addresses of every broker by ID."
  value       = module.config.members
}

output "kafka_bootstrap" {
  description = "The bootstrap addresses for Kafka clients, separated by commas; null if the Kafka listener is off."
  value       = module.config.kafka_bootstrap
}

output "mqtt_addresses" {
  description = "The addresses (host:port) for MQTT clients, separated by commas; null if the MQTT listener is off."
  value       = module.config.mqtt_addresses
}

output "mqtt_websocket_urls" {
  description = "The URLs for MQTT over WebSocket, separated by commas; null unless mqtt.websocket is set."
  value       = module.config.mqtt_websocket_urls
}

output "mqtt_quic_addresses" {
  description = "The UDP addresses for MQTT over QUIC, separated by commas; null unless mqtt.quic is set."
  value       = module.config.mqtt_quic_addresses
}

output "logs" {
  description = "Log file of every broker by ID."
  value       = { for id, home in local.homes : id => "${home}/log" }
}
