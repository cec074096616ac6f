name: shop

services:
  app:
    # WARNING: container proxy waits for this container, so proxy is imported as a sidecar. This
    # service has the ports and the replicas of the whole ECS task
    # WARNING: container logs is not imported, because only ECS configures FireLens: send the logs
    # with a driver under `logging`
    # WARNING: taskDefinition.ephemeralStorage is not imported: {"sizeInGiB":30}
    # WARNING: services[0].placementConstraints[2] is not imported:
    # {"expression":"attribute:ecs.instance-type =~ t3.*","type":"memberOf"}
    # WARNING: services[0].serviceRegistries is not imported:
    # [{"registryArn":"arn:aws:servicediscovery:eu-west-1:123456789012:service/srv-1"}]
    image: "123456789012.dkr.ecr.eu-west-1.amazonaws.com/shop:7"
    environment:
      PRICE: '$$5 {{"{{"}}net}}'
      DB_PASSWORD: '{{secret "db_password"}}'
    # WARNING: only a pre_start step had admin_url, but steps share the secrets of their service, so
    # the service can now read it too: to avoid that, make the step a job
    secrets: [db_password, admin_url]
    healthcheck:
      test:
        - CMD-SHELL
        - curl -f localhost:8000
      timeout: 5s
      start_period: 1m
    stop_grace_period: 30s
    logging:
      driver: awslogs
      options:
        awslogs-group: /ecs/shop
        awslogs-region: eu-west-1
        tag: "ecs/app/{{.ID}}"
        mode: non-blocking
        max-buffer-size: 10m
    # WARNING: EFS with TLS needs amazon-efs-utils on each host, and this line in /etc/fstab:
    # `fs-0123:/ /mnt/efs/fs-0123-fsap-1 efs _netdev,tls,iam,accesspoint=fsap-1 0 0`. EFS then
    # checks the hosts' role, not the task's
    volumes:
      - uploads:/uploads
      - /mnt/efs/fs-0123-fsap-1:/keys:ro
      - sockets:/sockets
    x-aws-role: arn:aws:iam::123456789012:role/shop-task
    # WARNING: the load balancer is not imported: register all hosts with the published port of 80
    # in a target group of the type instance, and copy its health check to x-check-http
    # WARNING: only the services of this stack reach port 8000: add it to `ports` for other clients
    ports: ["80:80"]
    pre_start:
      # WARNING: container migrate ran before each task, and now runs once for each deployment
      - image: "123456789012.dkr.ecr.eu-west-1.amazonaws.com/shop:7"
        command: ["./migrate"]
        environment:
          ADMIN_URL: '{{secret "admin_url"}}'
        # WARNING: the step also gets variables of its service (PRICE, DB_PASSWORD): to avoid that,
        # override them in the step, or make the step a job
    platform: linux/arm64
    # WARNING: the attributes of instances are not imported: run `swarmlet node update --label-add tier=VALUE HOST`
    # WARNING: the task's cpu and memory now limit each container, not their sum
    deploy:
      replicas: 4
      update_config:
        failure_action: rollback
      labels:
        team: shop
      placement:
        max_replicas_per_node: 1
        constraints: [node.labels.tier == web, node.labels.zone != eu-west-1c]
        preferences:
          - spread: node.labels.zone
      resources:
        limits:
          cpus: "0.5"
          memory: 1G
        reservations:
          cpus: "0.375"
          memory: 960M
    x-update-min-healthy-percent: 50
    x-update-max-percent: 200
    x-placement-strategy: binpack

  proxy:
    image: nginx
    network_mode: service:app
    healthcheck:
      disable: true
    stop_grace_period: 30s
    # WARNING: taskDefinition.containerDefinitions[2].logConfiguration is not imported:
    # {"logDriver":"awsfirelens","options":{"Name":"datadog"}}
    volumes:
      - sockets:/sockets
    depends_on:
      app:
        condition: service_healthy
    deploy:
      resources:
        limits:
          cpus: "0.5"
          memory: 1G
        reservations:
          cpus: "0.125"
          memory: 64M

volumes:
  uploads:
    driver_opts:
      type: nfs
      o: addr=fs-0123.efs.eu-west-1.amazonaws.com,nfsvers=4.1,rsize=1048576,wsize=1048576,hard,timeo=600,retrans=2,noresvport
      device: ":/uploads"
  sockets:
    # WARNING: ECS made this volume for each task, but now each replica keeps it on its host. A new
    # task finds the old files, and they hide the files of a newer image: use a new tag for each
    # release and import again, or rename the volume. Old volumes stay: list them with `swarmlet volume ls --copies`
    name: '{{index .Service.Labels "com.docker.stack.namespace"}}_sockets-e26e8d76-{{.Node.ID}}-{{.Task.Slot}}'

secrets:
  db_password:
    x-aws: arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf
    x-key: password
  admin_url:
    x-aws: /prod/admin

# add this policy to swarmlet-prod, the role of the hosts (--host-role names another one). For a secret with your own KMS key, also allow kms:Decrypt.
# {
#   "Statement": [
#     {
#       "Action": [
#         "ecr:BatchCheckLayerAvailability",
#         "ecr:BatchGetImage",
#         "ecr:GetDownloadUrlForLayer"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "arn:aws:ecr:eu-west-1:123456789012:repository/shop"
#       ]
#     },
#     {
#       "Action": [
#         "ecr:GetAuthorizationToken"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "*"
#       ]
#     },
#     {
#       "Action": [
#         "logs:CreateLogStream",
#         "logs:PutLogEvents"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "arn:aws:logs:eu-west-1:123456789012:log-group:/ecs/shop:*"
#       ]
#     },
#     {
#       "Action": [
#         "secretsmanager:GetSecretValue"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf",
#         "arn:aws:secretsmanager:eu-west-1:123456789012:secret:db-AbCdEf-??????"
#       ]
#     },
#     {
#       "Action": [
#         "ssm:GetParameter"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "arn:aws:ssm:*:123456789012:parameter/prod/admin"
#       ]
#     },
#     {
#       "Action": [
#         "sts:AssumeRole"
#       ],
#       "Effect": "Allow",
#       "Resource": [
#         "arn:aws:iam::123456789012:role/shop-task"
#       ]
#     }
#   ],
#   "Version": "2012-10-17"
# }
# add this statement to the trust policy of arn:aws:iam::123456789012:role/shop-task. It keeps working for ECS.
# {
#   "Action": "sts:AssumeRole",
#   "Condition": {
#     "ArnEquals": {
#       "aws:PrincipalArn": "arn:aws:iam::123456789012:role/swarmlet-prod"
#     }
#   },
#   "Effect": "Allow",
#   "Principal": {
#     "AWS": "arn:aws:iam::123456789012:root"
#   }
# }
# executionRoleArn arn:aws:iam::123456789012:role/shop-execution is not used: the hosts' role pulls images, reads secrets and writes logs
