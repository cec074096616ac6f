# With a domain: its certificate, the listener for HTTPS, and its record.

data "aws_route53_zones" "all" {
  count = local.https && var.dns_zone_id == "" ? 1 : 0
}

data "aws_route53_zone" "each" {
  for_each = toset(flatten([for zones in data.aws_route53_zones.all : coalesce(zones.ids, [])]))
  zone_id  = each.key
}

locals {
  https = var.domain != ""

  labels       = split(".", var.domain)
  suffixes     = [for first, _ in local.labels : join(".", slice(local.labels, first, length(local.labels)))]
  public_zones = { for id, zone in data.aws_route53_zone.each : zone.name => id... if !zone.private_zone }
  matches      = [for suffix in local.suffixes : local.public_zones[suffix] if can(local.public_zones[suffix])]
  dns_zones    = var.dns_zone_id != "" ? [var.dns_zone_id] : try(local.matches[0], [])
}

resource "aws_acm_certificate" "domain" {
  count             = local.https ? 1 : 0
  domain_name       = var.domain
  validation_method = "DNS"

  lifecycle {
    create_before_destroy = true

    precondition {
      condition     = length(local.dns_zones) == 1
      error_message = "Route 53 has ${length(local.dns_zones)} public zones for ${var.domain}: create one, or choose one with dns_zone_id."
    }
  }
}

resource "aws_route53_record" "validation" {
  count   = local.https ? 1 : 0
  zone_id = local.dns_zones[0]
  name    = one(aws_acm_certificate.domain[0].domain_validation_options).resource_record_name
  type    = "CNAME"
  records = [one(aws_acm_certificate.domain[0].domain_validation_options).resource_record_value]
  ttl     = 300

  # All certificates of an account for this domain have the same record.
  allow_overwrite = true
}

resource "aws_acm_certificate_validation" "domain" {
  count                   = local.https ? 1 : 0
  certificate_arn         = aws_acm_certificate.domain[0].arn
  validation_record_fqdns = [aws_route53_record.validation[0].fqdn]
}

resource "aws_lb_listener" "https" {
  count             = local.https ? 1 : 0
  load_balancer_arn = aws_lb.prod.arn
  protocol          = "HTTPS"
  port              = 443
  ssl_policy        = "ELBSecurityPolicy-TLS13-1-2-2021-06"
  certificate_arn   = aws_acm_certificate_validation.domain[0].certificate_arn

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.hosts.arn
  }
}

resource "aws_route53_record" "domain" {
  count   = local.https ? 1 : 0
  zone_id = local.dns_zones[0]
  name    = var.domain
  type    = "A"

  alias {
    name                   = aws_lb.prod.dns_name
    zone_id                = aws_lb.prod.zone_id
    evaluate_target_health = false
  }

  depends_on = [aws_lb_listener.https]
}
