# Settings of the kernel, and a device.
services:
  app:
    image: probe
    sysctls: {net.core.somaxconn: 777, net.ipv4.ip_unprivileged_port_start: 1024}
    devices: ["/dev/zero:/dev/nothing:r"]
    command:
      - sysctl net.core.somaxconn net.ipv4.ip_unprivileged_port_start
      - stat -c '%F %t %T' /dev/nothing
