services:
  web:
    image: web
    x-aws-role: arn:aws:iam::123456789012:role/swarmlet-prod-task-web
    secrets: [db, token]
    environment:
      DATABASE_URL: 'postgres://app:{{secret "db" | urlquery}}@db/shop'
      VAULT: '{{secret "kv/db"}}'
  former:
    image: web
    x-aws-role: {Version: "2012-10-17", Statement: []}
secrets:
  db: {x-aws: /prod/db, x-key: password}
  token: {x-aws: /aws/reference/secretsmanager/prod/token, file: only-on-the-laptop}
