# Merged into patroni.yaml. The servers share one certificate, the only one of its authority. They call each other by their
# pods' addresses, so they verify the authority and no name.
restapi: {certfile: /tls/tls.crt, keyfile: /dev/shm/tls.key, cafile: /tls/ca.crt}
# With a client certificate, `insecure` skips only the name. Without one, Patroni would verify nothing in its own requests.
ctl: {certfile: /tls/tls.crt, keyfile: /dev/shm/tls.key, cacert: /tls/ca.crt, insecure: true}
postgresql:
  parameters: {ssl: "on", ssl_cert_file: /tls/tls.crt, ssl_key_file: /dev/shm/tls.key}
  authentication:
    superuser: {sslmode: verify-ca, sslrootcert: /tls/ca.crt}
    replication: {sslmode: verify-ca, sslrootcert: /tls/ca.crt}
  pg_hba:
    - local all all trust
    - hostssl replication replicator all scram-sha-256
    - hostssl all all all scram-sha-256
