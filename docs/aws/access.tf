# The role of the hosts, and the policies for administrators and CI.

locals {
  # The files are written for the cluster `prod` and the partition `aws`. The bucket's name may contain "prod", and the
  # cluster's name "example-backups". So the bucket is replaced last, and only at the start of a resource.
  policies = {
    for kind in ["admin", "agent", "backup", "ci", "host", "logs", "manager", "restore"] :
    kind => replace(replace(replace(replace(file("${path.module}/${kind}-policy.json"),
      "/\\bprod\\b/", var.name),
      "arn:aws:", local.arn),
      "ACCOUNT", local.account),
    ":::example-backups", ":::${local.backup_bucket}")
  }

  optional_statements = {
    program = {
      Action   = "s3:GetObject"
      Resource = local.uploads ? ["${local.arn}s3:::${local.bucket}/swarmlet/*"] : []
    }
    secrets = {
      Action   = ["secretsmanager:GetSecretValue", "ssm:GetParameter"]
      Resource = var.secret_arns
    }
    secret-keys = {
      Action    = "kms:Decrypt"
      Resource  = var.secret_key_arns
      Condition = { StringLike = { "kms:ViaService" = ["secretsmanager.*", "ssm.*"] } }
    }
  }
}

resource "aws_iam_role" "host" {
  name = local.name
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_instance_profile" "host" {
  name = local.name
  role = aws_iam_role.host.name
}

resource "aws_iam_role_policy" "host" {
  name   = "swarmlet"
  role   = aws_iam_role.host.name
  policy = local.policies.host
}

resource "aws_iam_role_policy" "files" {
  for_each = toset(concat(["agent", "backup", "manager", "restore"], var.log_days > 0 ? ["logs"] : []))
  name     = each.key
  role     = aws_iam_role.host.name
  policy   = local.policies[each.key]
}

moved {
  from = aws_iam_role_policy.backups
  to   = aws_iam_role_policy.files
}

resource "aws_iam_role_policy" "optional" {
  for_each = { for name, statement in local.optional_statements : name => statement if length(statement.Resource) > 0 }
  name     = each.key
  role     = aws_iam_role.host.name
  policy   = jsonencode({ Version = "2012-10-17", Statement = [merge({ Effect = "Allow" }, each.value)] })
}

resource "aws_iam_policy" "admin" {
  name   = "${local.name}-admin"
  policy = local.policies.admin
}

resource "aws_iam_policy" "ci" {
  name   = "${local.name}-ci"
  policy = local.policies.ci
}

# `swarmlet --via ssm` knows only this name, so all clusters of a region share the document.
resource "aws_ssm_document" "deploy" {
  count         = var.deploy_document ? 1 : 0
  name          = "swarmlet-deploy"
  document_type = "Command"
  content       = file("${path.module}/deploy-document.json")
}
