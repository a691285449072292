output "context" {
  description = "The client's context file (JSON); its paths are those of Terraform's machine. Write it beside copies of ca.pem and token for others."
  value       = module.config.context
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

output "instances" {
  description = "Instance of every broker by ID."
  value       = { for id, i in aws_instance.broker : id => i.id }
}

output "security_group_id" {
  description = "Security group of the brokers."
  value       = aws_security_group.brokers.id
}
