# Refused: values that do not exist, each with those that do.
services:
  a:
    image: web
    deploy:
      mode: replicate
      endpoint_mode: dns
      update_config: {order: start_first, failure_action: stop, delay: 10, max_failure_ratio: 25, paralelism: 2}
