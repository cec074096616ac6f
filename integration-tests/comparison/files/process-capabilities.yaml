# Capabilities and security options.
services:
  some: {image: probe, cap_add: [NET_ADMIN], cap_drop: [CAP_CHOWN, mknod], command: [status CapEff]}
  few:
    image: probe
    cap_drop: [ALL]
    cap_add: [NET_BIND_SERVICE]
    security_opt: ["no-new-privileges:true"]
    command: [status CapEff, status NoNewPrivs]
