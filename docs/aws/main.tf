# The cluster `prod` behind an Application Load Balancer, in the default VPC. See ../aws.md.
# The JSON files in this directory contain the cluster's name as well.

terraform {
  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.0"
    }
  }
}

variable "release" {
  description = "URL of one release of swarmlet. Its install.sh determines the version of every new host."
  type        = string
}

variable "zones" {
  description = "Last letters of three availability zones"
  type        = list(string)
  default     = ["a", "b", "c"]
}

variable "backup_bucket" {
  description = "Name of an existing bucket. With it, a group that has lost all hosts restores its backup. See ../backups.md."
  type        = string
  default     = ""
}

data "aws_caller_identity" "current" {}

data "aws_region" "current" {}

data "aws_partition" "current" {}

locals {
  # The policy files are written for the partition `aws`. China and GovCloud are other partitions.
  arn         = "arn:${data.aws_partition.current.partition}:"
  host_policy = replace(file("${path.module}/host-policy.json"), "arn:aws:", local.arn)
  ci_policy   = replace(file("${path.module}/ci-policy.json"), "arn:aws:", local.arn)

  restores     = var.backup_bucket != ""
  restore_from = local.restores ? " --restore-from s3://${var.backup_bucket}/prod" : ""
}

# Network

data "aws_vpc" "default" {
  default = true
}

data "aws_subnets" "default" {
  filter {
    name   = "default-for-az"
    values = ["true"]
  }
  filter {
    name   = "availability-zone"
    values = [for zone in var.zones : "${data.aws_region.current.region}${zone}"]
  }
}

resource "aws_security_group" "balancer" {
  name   = "swarmlet-prod-lb"
  vpc_id = data.aws_vpc.default.id

  ingress {
    protocol    = "tcp"
    from_port   = 80
    to_port     = 80
    cidr_blocks = ["0.0.0.0/0"]
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = [data.aws_vpc.default.cidr_block]
  }
}

resource "aws_security_group" "hosts" {
  name   = "swarmlet-prod"
  vpc_id = data.aws_vpc.default.id

  dynamic "ingress" {
    # 2373 is optional: without it, the kernel path falls back to the other ports.
    for_each = [[2373, 2374], [2377, 2378], [20000, 29999]]
    content {
      protocol  = "tcp"
      from_port = ingress.value[0]
      to_port   = ingress.value[1]
      self      = true
    }
  }
  ingress {
    protocol  = "udp"
    from_port = 20000
    to_port   = 29999
    self      = true
  }
  dynamic "ingress" {
    for_each = [80, 2378]
    content {
      protocol        = "tcp"
      from_port       = ingress.value
      to_port         = ingress.value
      security_groups = [aws_security_group.balancer.id]
    }
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = ["0.0.0.0/0"]
  }
}

# Load balancer

resource "aws_lb" "prod" {
  name            = "swarmlet-prod"
  subnets         = data.aws_subnets.default.ids
  security_groups = [aws_security_group.balancer.id]
}

resource "aws_lb_target_group" "hosts" {
  name                 = "swarmlet-prod"
  vpc_id               = data.aws_vpc.default.id
  protocol             = "HTTP"
  port                 = 80
  deregistration_delay = 30

  health_check {
    port                = 2378
    path                = "/healthz"
    interval            = 10
    timeout             = 5
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }
}

resource "aws_lb_listener" "http" {
  load_balancer_arn = aws_lb.prod.arn
  protocol          = "HTTP"
  port              = 80

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.hosts.arn
  }
}

# Role of the hosts

resource "aws_iam_role" "host" {
  name = "swarmlet-prod"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy" "host" {
  name   = "swarmlet"
  role   = aws_iam_role.host.name
  policy = local.host_policy
}

# The SSM agent provides shells, and runs deployments from CI.
resource "aws_iam_role_policy_attachment" "ssm_agent" {
  role       = aws_iam_role.host.name
  policy_arn = "${local.arn}iam::aws:policy/AmazonSSMManagedInstanceCore"
}

resource "aws_iam_instance_profile" "host" {
  name = "swarmlet-prod"
  role = aws_iam_role.host.name
}

# Backups

# The policy of the SSM agent reads every parameter. Only roles with kms:Decrypt on this key can read the backup key.
resource "aws_kms_key" "backup_key" {
  count       = local.restores ? 1 : 0
  description = "Encrypts the parameter /swarmlet/prod/backup-key"
}

resource "aws_kms_alias" "backup_key" {
  count         = local.restores ? 1 : 0
  name          = "alias/swarmlet-prod"
  target_key_id = aws_kms_key.backup_key[0].key_id
}

resource "aws_iam_role_policy" "backups" {
  for_each = toset(local.restores ? ["backup", "restore"] : [])
  name     = each.key
  role     = aws_iam_role.host.name
  policy = replace(
    replace(file("${path.module}/${each.key}-policy.json"), "arn:aws:", local.arn),
    "example-backups", var.backup_bucket
  )
}

# Hosts

data "aws_ssm_parameter" "image" {
  name = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-default-x86_64"
}

resource "aws_launch_template" "host" {
  name                   = "swarmlet-prod"
  image_id               = data.aws_ssm_parameter.image.insecure_value
  instance_type          = "t3.small"
  vpc_security_group_ids = [aws_security_group.hosts.id]

  user_data = base64encode(<<-END
    #!/bin/sh
    curl -fsSL ${var.release}/install.sh | sh -s -- --docker && swarmlet join --aws prod${local.restore_from}
  END
  )

  iam_instance_profile {
    arn = aws_iam_instance_profile.host.arn
  }

  block_device_mappings {
    device_name = "/dev/xvda"
    ebs {
      volume_size = 30
      encrypted   = true
    }
  }

  # Keeps the role of the host away from containers.
  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }
}

resource "aws_autoscaling_group" "hosts" {
  name                = "swarmlet-prod"
  min_size            = 3
  max_size            = 9
  vpc_zone_identifier = data.aws_subnets.default.ids
  target_group_arns   = [aws_lb_target_group.hosts.arn]

  # With ELB, the group would terminate every drained host.
  health_check_type = "EC2"

  # A new host gets this many seconds to join before the old one leaves.
  default_instance_warmup = 180
  instance_maintenance_policy {
    min_healthy_percentage = 100
    max_healthy_percentage = 110
  }

  launch_template {
    id      = aws_launch_template.host.id
    version = aws_launch_template.host.latest_version
  }

  # A host counts only once it has joined the cluster.
  initial_lifecycle_hook {
    name                 = "swarmlet-join"
    lifecycle_transition = "autoscaling:EC2_INSTANCE_LAUNCHING"
    heartbeat_timeout    = 3600
    default_result       = "ABANDON"
  }

  # ci-policy.json selects the hosts by this tag.
  tag {
    key                 = "swarmlet"
    value               = "prod"
    propagate_at_launch = true
  }

  depends_on = [
    aws_iam_role_policy.host,
    aws_iam_role_policy.backups,
    aws_iam_role_policy_attachment.ssm_agent,
    aws_kms_alias.backup_key,
  ]
}

# swarmlet completes only the termination hook with this name.
resource "aws_autoscaling_lifecycle_hook" "drain" {
  name                   = "swarmlet"
  autoscaling_group_name = aws_autoscaling_group.hosts.name
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_TERMINATING"
  heartbeat_timeout      = 300
  default_result         = "CONTINUE"
}

# Deployments from CI

resource "aws_ssm_document" "deploy" {
  name          = "swarmlet-deploy"
  document_type = "Command"
  content       = file("${path.module}/deploy-document.json")
}

resource "aws_iam_policy" "ci" {
  name   = "swarmlet-prod-ci"
  policy = replace(local.ci_policy, "ACCOUNT", data.aws_caller_identity.current.account_id)
}

output "url" {
  value = "http://${aws_lb.prod.dns_name}"
}

output "ci_policy" {
  description = "Attach this policy to the role of your CI jobs."
  value       = aws_iam_policy.ci.arn
}
