# Keeps the containers from reaching anything beyond this machine.
services:
  service:
    # Docker would ask the machine's name server for a container that is down.
    dns: [127.0.0.1]

networks:
  default:
    internal: true
