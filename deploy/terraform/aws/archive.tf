# The bucket must outlive the cluster and its region, so this module only grants access to it.

variable "archive" {
  description = <<-EOT
    The continuous backup in an existing bucket, which is best in another region. prefix defaults to the cluster's name. The
    archive's key is the text file archive.key among the certificates. With encrypted = false, whoever can read the bucket
    can read all records and password hashes. kms_key_arn requests SSE-KMS with that key, which the brokers may then use.
    The other keys are those of docs/reference/configuration.md.
  EOT
  type = object({
    bucket    = string
    region    = string
    prefix    = optional(string)
    encrypted = optional(bool, true)
    retention = optional(string)
    site      = optional(string)
    standby   = optional(bool)
    lease     = optional(string)
    no_lease  = optional(bool)
    buffer    = optional(string)
    exclude   = optional(string)

    kms_key_arn = optional(string)
  })
  default = null

  validation {
    condition     = try(var.archive.prefix, null) == null || can(regex("^[\\w.-]+(/[\\w.-]+)*$", var.archive.prefix))
    error_message = "archive.prefix may have letters, digits, '.', '_' and '-', with slashes between them."
  }
}

locals {
  archive_path = var.archive == null ? null : "${var.archive.bucket}/${coalesce(var.archive.prefix, var.cluster)}"
  archive_url  = var.archive == null ? null : "s3://${local.archive_path}?region=${var.archive.region}"
  archive_key  = try(var.archive.encrypted, false) ? "${var.certificates}/archive.key" : null
  archive_kms  = compact([try(var.archive.kms_key_arn, null)])
  archive = var.archive == null ? null : merge(var.archive, {
    url      = join("&sse=kms&kms_key=", concat(["${local.archive_url}&credentials=iam"], local.archive_kms))
    key_file = local.archive_key == null ? null : "/etc/trunkline/tls/archive.key"

    allow_unencrypted = local.archive_key == null ? true : null
  })
  archive_files = local.archive_key == null ? [] : [{ path = local.archive.key_file, command = "${local.get}/archive-key" }]
}

resource "aws_ssm_parameter" "archive_key" {
  count            = local.archive_key == null ? 0 : 1
  name             = "${local.path}/archive-key"
  type             = "SecureString"
  key_id           = var.kms_key_arn
  value_wo         = file(local.archive_key)
  value_wo_version = parseint(substr(filesha256(local.archive_key), 0, 12), 16)
}

# A NAT gateway charges for every byte, and fails with its zone. A gateway endpoint does neither, but reaches only its own region.
resource "aws_vpc_endpoint" "s3" {
  count             = local.own_vpc && try(var.archive.region, null) == var.region ? 1 : 0
  vpc_id            = aws_vpc.own[0].id
  service_name      = "com.amazonaws.${var.region}.s3"
  vpc_endpoint_type = "Gateway"
  route_table_ids   = [aws_route_table.brokers[0].id]
  tags              = { Name = "${var.cluster}-s3" }
}

resource "aws_iam_role_policy" "archive" {
  for_each = { for id, b in local.active : id => b if var.archive != null }
  name     = "archive"
  role     = aws_iam_role.broker[each.key].name
  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat([for key in local.archive_kms : { Effect = "Allow", Action = ["kms:GenerateDataKey", "kms:Decrypt"], Resource = key }], [
      { Effect = "Allow", Action = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], Resource = "arn:aws:s3:::${local.archive_path}/*" },
      # Without this permission on the bucket, S3 answers 403 instead of 404 for a cut that does not exist yet.
      { Effect = "Allow", Action = ["s3:ListBucket"], Resource = "arn:aws:s3:::${var.archive.bucket}" },
    ], [for key in aws_ssm_parameter.archive_key : { Effect = "Allow", Action = ["ssm:GetParameter"], Resource = key.arn }])
  })
}
