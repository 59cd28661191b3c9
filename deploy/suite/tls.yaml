# Without `sslmode`, a replica requires TLS, and checks the certificate against its image's authorities.
services:
  service:
    environment:
      DATABASE_URL: postgres://service@database/service
