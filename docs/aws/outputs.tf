output "url" {
  value = local.https ? "https://${var.domain}" : "http://${aws_lb.prod.dns_name}"
}

output "host" {
  description = "The value for `swarmlet --host`"
  value       = "aws://${var.name}"
}

output "vpc_ranges" {
  description = "The value for `x-trust-proxy`: the load balancer connects from these networks."
  value       = data.aws_vpc.cluster.cidr_block_associations[*].cidr_block
}

output "backups" {
  value = local.backups
}

# Docker calls the kernel without mount.nfs. It resolves a name only in `addr`, and not with the type `nfs4`.
# In each zone, the name resolves to that zone's mount target. The other options are those of AWS's mount helper.
output "efs_volume" {
  description = "With `efs`, the lines for a Compose file: `terraform output -raw efs_volume`"
  value       = !var.efs ? null : <<-END
    volumes:
      shared-uploads:
        x-backup: live
        driver_opts:
          type: nfs
          device: ":/"
          o: "addr=${data.aws_efs_file_system.shared[0].dns_name},nfsvers=4.1,rsize=1048576,wsize=1048576,hard,timeo=600,retrans=2,noresvport"
  END
}

output "admin_policy" {
  description = "Attach this policy to users and roles that use `--host aws://`. It gives root access to the hosts."
  value       = aws_iam_policy.admin.arn
}

output "ci_policy" {
  description = "Attach this policy to the role of CI jobs that use `--via ssm`."
  value       = aws_iam_policy.ci.arn
}

output "host_role" {
  value = aws_iam_role.host.arn
}

output "host_security_group" {
  description = "Allow this group in the security groups of your databases."
  value       = aws_security_group.hosts.id
}

# IAM stores a role in `Principal` by its unique ID. The trust would then end with `terraform destroy`.
output "task_trust_policy" {
  description = "Trust policy for the roles swarmlet-NAME-task-*"
  value = jsonencode({
    Version = "2012-10-17"
    Statement = [{
      Effect    = "Allow"
      Action    = "sts:AssumeRole"
      Principal = { AWS = "${local.arn}iam::${local.account}:root" }
      Condition = { ArnEquals = { "aws:PrincipalArn" = aws_iam_role.host.arn } }
    }]
  })
}
