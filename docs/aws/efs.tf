# With `efs`: a file system that all hosts share, and their access to it.

# As a resource, the file system would be deleted with its files by `terraform destroy`, and by `efs = false`.
resource "terraform_data" "efs" {
  count = var.efs ? 1 : 0

  triggers_replace = {
    ACCOUNT = local.account
    REGION  = local.region
    TOKEN   = local.name
  }

  provisioner "local-exec" {
    command     = "sh create-efs.sh"
    working_dir = path.module
    environment = self.triggers_replace
  }

  lifecycle {
    precondition {
      condition     = data.aws_vpc.cluster.enable_dns_support && data.aws_vpc.cluster.enable_dns_hostnames
      error_message = "Hosts in ${data.aws_vpc.cluster.id} cannot resolve the name of an EFS file system: turn on DNS resolution and DNS hostnames for this VPC."
    }
  }
}

data "aws_efs_file_system" "shared" {
  count          = var.efs ? 1 : 0
  creation_token = local.name

  depends_on = [terraform_data.efs]
}

data "aws_subnet" "host" {
  count = var.efs ? length(local.host_subnets) : 0
  id    = local.host_subnets[count.index]
}

resource "aws_security_group" "efs" {
  count = var.efs ? 1 : 0
  # With a hyphen, this would be the name of the hosts' group in the cluster NAME-efs.
  name   = "${local.name}.efs"
  vpc_id = data.aws_vpc.cluster.id

  ingress {
    protocol        = "tcp"
    from_port       = 2049
    to_port         = 2049
    security_groups = [aws_security_group.hosts.id]
  }
}

# EFS allows one mount target per zone. It is in the zone's first subnet, so that appending a subnet does not replace it.
resource "aws_efs_mount_target" "zone" {
  for_each        = { for subnet in data.aws_subnet.host : subnet.availability_zone => subnet.id... }
  file_system_id  = data.aws_efs_file_system.shared[0].id
  subnet_id       = each.value[0]
  security_groups = [aws_security_group.efs[0].id]
}
