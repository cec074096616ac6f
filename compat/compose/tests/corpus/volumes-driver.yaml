# Drivers and options of volumes belong to each mount. The local driver without options is the default.
services:
  a: {image: web, volumes: ["nfs:/data", "plain:/plain"]}
volumes:
  nfs: {driver: local, driver_opts: {type: nfs, o: "addr=10.0.0.9,rw", device: ":/export"}}
  plain: {driver: local}
