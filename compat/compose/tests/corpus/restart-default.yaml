# Without any policy, a service with a section `deploy` restarts always, any other on failure only.
services:
  plain: {image: web}
  deployed: {image: web, deploy: {replicas: 2}}
  empty: {image: web, deploy: }
