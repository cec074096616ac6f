services:
  web:
    image: web
    x-aws-role: swarmlet-prod-task-web
    secrets: [key, empty, ecs]
secrets:
  key: {x-aws: /swarmlet/prod/backup-key}
  empty: {x-aws: ""}
  ecs: {x-aws: "arn:aws:secretsmanager:eu-west-1:123456789012:secret:prod/db-AbCdEf:password::"}
