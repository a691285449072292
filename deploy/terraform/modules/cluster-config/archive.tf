variable "archive" {
  description = "The continuous backup, with the keys of the broker's section archive (docs/disaster-recovery.md#continuous-backup). For a standby site, set site and standby. null: it is off."
  type = object({
    url       = string
    key_file  = optional(string)
    retention = optional(string)
    site      = optional(string)
    standby   = optional(bool)
    lease     = optional(string)
    no_lease  = optional(bool)
    buffer    = optional(string)
    exclude   = optional(string)

    allow_unencrypted = optional(bool)
  })
  default = null

  validation {
    condition     = var.archive == null || can(regex("^(file:///.|s3://[a-z0-9.-]+([/?]|$))", var.archive.url))
    error_message = "archive.url must be file:///DIRECTORY or s3://BUCKET/PREFIX, without credentials."
  }
  validation {
    condition     = try(startswith(var.archive.url, "file:") || var.archive.key_file != null || var.archive.allow_unencrypted == true, true)
    error_message = "A remote archive needs key_file, because it holds all records and password hashes. One that was begun without a key needs allow_unencrypted = true."
  }
  validation {
    condition     = try(var.archive.standby != true || var.archive.site != null, true)
    error_message = "archive.standby needs archive.site, a name that differs from that of the other site."
  }
}

variable "restore" {
  description = "An archive that empty brokers copy at their first start, with the keys of the broker's section restore (docs/disaster-recovery.md#restore)."
  type = object({
    url      = string
    at       = optional(string)
    key_file = optional(string)

    revive_revoked_rights = optional(bool)
  })
  default = null

  validation {
    condition     = var.restore == null || can(regex("^(file:///.|s3://[a-z0-9.-]+([/?]|$))", var.restore.url))
    error_message = "restore.url must be file:///DIRECTORY or s3://BUCKET/PREFIX, without credentials."
  }
}

locals {
  archive = { for name, keys in { archive = var.archive } : name => { for k, v in keys : k => v if v != null } if keys != null }
  restore = { for name, keys in { restore = var.restore } : name => { for k, v in keys : k => v if v != null } if keys != null }
}
