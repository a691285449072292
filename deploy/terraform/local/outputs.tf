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

output "logs" {
  description = "Log file of every broker by ID."
  value       = { for id, home in local.homes : id => "${home}/log" }
}
