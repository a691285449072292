# This module either creates a CA and the brokers' certificates with openssl, or checks that supplied ones exist.
# Terraform's state holds only paths and host names, and never a key.

terraform {
  required_version = ">= 1.11.0, < 2.0.0"
}

locals {
  script = "${path.module}/issue.sh"
  made   = var.existing ? {} : var.certificates
}

resource "terraform_data" "authority" {
  count = var.existing ? 0 : 1
  input = { script = abspath(local.script), directory = var.directory }

  provisioner "local-exec" {
    command = "\"$SCRIPT\" authority \"$DIRECTORY\" && \"$SCRIPT\" token \"$DIRECTORY\""
    environment = {
      SCRIPT    = abspath(local.script)
      DIRECTORY = var.directory
    }
  }
  provisioner "local-exec" {
    when    = destroy
    command = "\"$SCRIPT\" remove \"$DIRECTORY\" ca.pem ca-key.pem token"
    environment = {
      SCRIPT    = self.input.script
      DIRECTORY = self.input.directory
    }
  }
}

resource "terraform_data" "certificate" {
  for_each         = local.made
  input            = { script = abspath(local.script), directory = var.directory, name = each.value.name }
  triggers_replace = [each.value, var.generation]

  provisioner "local-exec" {
    command = "\"$SCRIPT\" certificate \"$DIRECTORY\" \"$NAME\" \"$URI\" \"$HOSTS\" \"$DAYS\""
    environment = {
      SCRIPT    = abspath(local.script)
      DIRECTORY = var.directory
      NAME      = each.value.name
      URI       = each.value.uri
      HOSTS     = join(",", each.value.hosts)
      DAYS      = var.days
    }
  }
  depends_on = [terraform_data.authority]
}

# Removal is a separate resource, because a renewal must replace a file that brokers are reading without deleting it first.
resource "terraform_data" "file" {
  for_each = local.made
  input    = { script = abspath(local.script), directory = var.directory, name = each.value.name }

  provisioner "local-exec" {
    when    = destroy
    command = "\"$SCRIPT\" remove \"$DIRECTORY\" \"$NAME.pem\""
    environment = {
      SCRIPT    = self.input.script
      DIRECTORY = self.input.directory
      NAME      = self.input.name
    }
  }
  depends_on = [terraform_data.authority]
}
