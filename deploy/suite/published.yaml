# Docker publishes no port of an internal network. This one only lacks the NAT that leads outside.
networks:
  default:
    internal: false
    driver_opts: { com.docker.network.bridge.enable_ip_masquerade: "false" }
