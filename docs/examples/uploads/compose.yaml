name: uploads

services:
  web:
    build: .
    ports: ["8080:8000"]
    volumes: ["media:/media"]
    x-check-http: /
    deploy:
      replicas: 2
      update_config: {order: start-first}

volumes:
  media:
    # Scheduled backups copy the changed files while the service runs.
    x-backup: live
    # A local volume keeps all replicas on one host. With NFS, they spread over the hosts:
    # driver_opts: {type: nfs, device: ":/export/media", o: "addr=10.0.0.9,rw"}
