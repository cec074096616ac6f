variable "name" {
  description = "Name of the cluster, unique in the account"
  type        = string
  default     = "prod"

  # The name of a load balancer has at most 32 characters.
  validation {
    condition     = can(regex("^[a-z]([a-z0-9-]{0,21}[a-z0-9])?$", var.name))
    error_message = "Use at most 23 lower-case letters, digits and hyphens. Begin with a letter, and do not end with a hyphen."
  }

  # Managers read the parameters /NAME/*, and assume the roles swarmlet-NAME-task-*.
  validation {
    condition     = !can(regex("^swarmlet$|^aws|^ssm|-task(-|$)|-lb$", var.name))
    error_message = "The names swarmlet, aws*, ssm*, *-task, *-task-* and *-lb overlap with those of AWS or of other clusters. Choose another name."
  }
}

variable "domain" {
  description = "Host name for HTTPS, in a public zone of Route 53. Without it, the load balancer serves HTTP."
  type        = string
  default     = ""

  validation {
    condition     = can(regex("^(([a-z0-9-]+[.])+[a-z0-9-]+)?$", var.domain))
    error_message = "Use a host name in lower case, such as shop.example.com."
  }
}

variable "dns_zone_id" {
  description = "Hosted zone of the domain. By default, the public zone with the longest matching name."
  type        = string
  default     = ""
}

variable "program" {
  description = "Path of swarmlet for the hosts. By default, the result of `make build`, or else of `make release`."
  type        = string
  default     = ""
}

variable "release" {
  description = "URL of one release of swarmlet, instead of a program. Its install.sh determines the version of every new host."
  type        = string
  default     = ""
}

variable "instance_type" {
  description = "Type of new hosts, with an amd64 or arm64 processor"
  type        = string
  default     = "t3.small"
}

variable "min_size" {
  description = "Minimum number of hosts"
  type        = number
  default     = 3
}

variable "max_size" {
  description = "Maximum number of hosts"
  type        = number
  default     = 9
}

variable "zones" {
  description = "Last letters of three availability zones, whose default subnets are used unless `subnets` is set"
  type        = list(string)
  default     = ["a", "b", "c"]
}

variable "subnets" {
  description = "IDs of public subnets in one VPC, one per availability zone"
  type        = list(string)
  default     = []

  validation {
    condition     = length(var.subnets) != 1
    error_message = "A load balancer needs subnets in at least two availability zones."
  }
}

variable "host_subnets" {
  description = "IDs of other subnets for the hosts, such as private ones with a NAT gateway"
  type        = list(string)
  default     = []
}

variable "backup_bucket" {
  description = "Name of an existing bucket for the backups, instead of the template's bucket"
  type        = string
  default     = ""
}

variable "efs" {
  description = "Whether all hosts share an encrypted EFS file system, for example for uploads. The template never deletes it."
  type        = bool
  default     = false
}

variable "log_days" {
  description = "Days for which CloudWatch keeps the logs of containers, such as 7, 30 or 365. With 0, logs stay on the hosts."
  type        = number
  default     = 0
}

variable "secret_arns" {
  description = "Secrets and parameters that managers may read, in addition to NAME/* and /NAME/*"
  type        = list(string)
  default     = []
}

variable "secret_key_arns" {
  description = "Customer managed KMS keys that encrypt secrets and parameters"
  type        = list(string)
  default     = []
}

variable "deploy_document" {
  description = "Whether to create the SSM document swarmlet-deploy. Set it to false if another cluster in the region has created it."
  type        = bool
  default     = true
}
