# A cluster behind an Application Load Balancer: its network and its hosts. See docs/reference/aws-template.md.

terraform {
  required_version = ">= 1.10"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 5.100, < 7"
    }
  }
}

data "aws_caller_identity" "current" {}

data "aws_partition" "current" {}

locals {
  name    = "swarmlet-${var.name}"
  account = data.aws_caller_identity.current.account_id
  arn     = "arn:${data.aws_partition.current.partition}:"
  # Version 5 of the provider lacks `aws_region.region`, and version 6 deprecates `aws_region.name`.
  region = split(":", data.aws_vpc.cluster.arn)[3]

  subnets      = length(var.subnets) > 0 ? var.subnets : data.aws_subnets.default.ids
  host_subnets = length(var.host_subnets) > 0 ? var.host_subnets : local.subnets
  architecture = contains(data.aws_ec2_instance_type.host.supported_architectures, "arm64") ? "arm64" : "x86_64"
}

# Network

data "aws_subnet" "public" {
  count = length(var.subnets)
  id    = var.subnets[count.index]

  lifecycle {
    postcondition {
      condition     = self.map_public_ip_on_launch || length(var.host_subnets) > 0
      error_message = "${self.id} assigns no public addresses, so its hosts cannot reach AWS: turn that on, or set host_subnets."
    }
  }
}

data "aws_vpc" "cluster" {
  id      = length(var.subnets) > 0 ? data.aws_subnet.public[0].vpc_id : null
  default = length(var.subnets) > 0 ? null : true
}

data "aws_subnets" "default" {
  filter {
    name   = "default-for-az"
    values = ["true"]
  }
  filter {
    name   = "availability-zone"
    values = [for zone in var.zones : "${local.region}${zone}"]
  }
}

resource "aws_security_group" "balancer" {
  name   = "${local.name}-lb"
  vpc_id = data.aws_vpc.cluster.id

  dynamic "ingress" {
    for_each = local.https ? [80, 443] : [80]
    content {
      protocol    = "tcp"
      from_port   = ingress.value
      to_port     = ingress.value
      cidr_blocks = ["0.0.0.0/0"]
    }
  }
  egress {
    protocol    = "-1"
    from_port   = 0
    to_port     = 0
    cidr_blocks = data.aws_vpc.cluster.cidr_block_associations[*].cidr_block
  }
}

resource "aws_security_group" "hosts" {
  name   = local.name
  vpc_id = data.aws_vpc.cluster.id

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
  name            = local.name
  subnets         = local.subnets
  security_groups = [aws_security_group.balancer.id]
}

resource "aws_lb_target_group" "hosts" {
  name                 = local.name
  vpc_id               = data.aws_vpc.cluster.id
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
    type             = local.https ? "redirect" : "forward"
    target_group_arn = local.https ? null : aws_lb_target_group.hosts.arn

    dynamic "redirect" {
      for_each = aws_lb_listener.https
      content {
        protocol    = "HTTPS"
        port        = redirect.value.port
        status_code = "HTTP_301"
      }
    }
  }
}

# Hosts

data "aws_ec2_instance_type" "host" {
  instance_type = var.instance_type
}

# `kernel-default` would become a newer kernel every year. `make test-machines` runs this version.
data "aws_ssm_parameter" "image" {
  name = "/aws/service/ami-amazon-linux-latest/al2023-ami-kernel-6.12-${local.architecture}"
}

resource "aws_launch_template" "host" {
  name                   = local.name
  image_id               = data.aws_ssm_parameter.image.insecure_value
  instance_type          = var.instance_type
  vpc_security_group_ids = [aws_security_group.hosts.id]

  # The file is valid shell only after rendering. It has no first line `#!`, so that linters skip it.
  user_data = base64encode(format("#!/bin/sh\n%s", templatefile("${path.module}/user-data.tftpl", {
    name      = var.name
    region    = local.region
    release   = var.release
    program   = one([for object in aws_s3_object.program : "s3://${object.bucket}/${object.key}"])
    digest    = local.digest
    backups   = local.backups
    log_group = one(aws_cloudwatch_log_group.containers[*].name)
  })))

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

  lifecycle {
    precondition {
      condition     = var.program == "" || var.release == ""
      error_message = "Both program and release are set: remove one of them."
    }
  }
}

# The group is created empty. If its creation fails or is interrupted, Terraform marks it as tainted, and the next `apply`
# replaces it with all its hosts. `prevent_destroy` would stop that, but also `terraform destroy`.
# The desired capacity is not set, because swarmlet may change it.
resource "aws_autoscaling_group" "hosts" {
  name                = local.name
  min_size            = 0
  max_size            = 0
  vpc_zone_identifier = local.host_subnets
  target_group_arns   = [aws_lb_target_group.hosts.arn]

  wait_for_capacity_timeout = "0"

  # Otherwise a host that waits in its launch hook could make `terraform destroy` time out.
  force_delete = true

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

  # admin-policy.json and ci-policy.json select the hosts by this tag.
  tag {
    key                 = "swarmlet"
    value               = var.name
    propagate_at_launch = true
  }

  depends_on = [
    aws_iam_role_policy.host,
    aws_iam_role_policy.files,
    aws_iam_role_policy.optional,
    terraform_data.storage,
    # Restored tasks mount the file system at once, and a host that outlives its mount target cannot unmount it.
    aws_efs_mount_target.zone,
  ]

  lifecycle {
    ignore_changes = [min_size, max_size]
  }
}

# swarmlet completes only the termination hook with this name.
resource "aws_autoscaling_lifecycle_hook" "drain" {
  name                   = "swarmlet"
  autoscaling_group_name = aws_autoscaling_group.hosts.name
  lifecycle_transition   = "autoscaling:EC2_INSTANCE_TERMINATING"
  heartbeat_timeout      = 300
  default_result         = "CONTINUE"
}

# Hosts start only once the group and its hooks are complete. If this step fails, the next `apply` only repeats it.
resource "terraform_data" "start_hosts" {
  triggers_replace = {
    ACCOUNT = local.account
    REGION  = local.region
    GROUP   = aws_autoscaling_group.hosts.name
    MIN     = var.min_size
    MAX     = var.max_size
    TYPE    = var.instance_type
    VCPUS   = data.aws_ec2_instance_type.host.default_vcpus
    # A new group with the same name is empty again.
    ARN = aws_autoscaling_group.hosts.arn
  }

  provisioner "local-exec" {
    command     = "sh start-hosts.sh"
    working_dir = path.module
    environment = self.triggers_replace
  }

  depends_on = [aws_autoscaling_lifecycle_hook.drain]
}
