# The bucket, the KMS key of the backup key, the program and the logs.

locals {
  uploads       = var.release == ""
  bucket        = "${local.name}-${local.account}-${local.region}"
  backup_bucket = coalesce(var.backup_bucket, local.bucket)
  backups       = "s3://${local.backup_bucket}/${var.name}"

  # `elf` is Base64 of the bytes 18 to 20 of a program. They contain its processor.
  platform = {
    x86_64 = { name = "linux-amd64", triple = "x86_64-unknown-linux-gnu", elf = "PgAB" }
    arm64  = { name = "linux-arm64", triple = "aarch64-unknown-linux-gnu", elf = "twAB" }
  }[local.architecture]

  builds  = [for profile in ["release", "small"] : "${path.module}/../../target/${local.platform.triple}/${profile}/swarmlet"]
  program = coalesce(pathexpand(var.program), fileexists(local.builds[0]) || !fileexists(local.builds[1]) ? local.builds[0] : local.builds[1])
  digest  = try(filesha256(local.program), "")
  header  = try(substr(filebase64(local.program), 0, 28), "")
}

# As resources, the bucket and the key would be deleted by `terraform destroy`, or make it fail with `prevent_destroy`.
resource "terraform_data" "storage" {
  triggers_replace = {
    ACCOUNT = local.account
    REGION  = local.region
    NAME    = var.name
    BUCKET  = local.uploads || var.backup_bucket == "" ? local.bucket : ""
  }

  provisioner "local-exec" {
    command     = "sh create-storage.sh"
    working_dir = path.module
    environment = self.triggers_replace
  }
}

# The template of version 0.2.0 has these two in its state.
removed {
  from = aws_kms_key.backup_key
  lifecycle {
    destroy = false
  }
}

removed {
  from = aws_kms_alias.backup_key
  lifecycle {
    destroy = false
  }
}

# Hosts can write only below NAME/, and no cluster has the name `swarmlet`.
resource "aws_s3_object" "program" {
  count  = local.uploads ? 1 : 0
  bucket = local.bucket
  key    = "swarmlet/${local.digest}"
  source = local.program

  lifecycle {
    # The previous program stays until the launch template names the new one.
    create_before_destroy = true

    precondition {
      condition     = local.digest != ""
      error_message = "Cannot read the program ${abspath(local.program)}: run `make build` on ${local.platform.name}, or `make release` on another Linux, or set program or release."
    }
    precondition {
      condition     = local.digest == "" || (startswith(local.header, "f0VMR") && endswith(local.header, local.platform.elf))
      error_message = "${abspath(local.program)} is not a program for ${local.platform.name}, which ${var.instance_type} needs: change program or instance_type."
    }
  }

  depends_on = [terraform_data.storage]
}

resource "aws_cloudwatch_log_group" "containers" {
  count             = var.log_days > 0 ? 1 : 0
  name              = "/swarmlet/${var.name}"
  retention_in_days = var.log_days
}
