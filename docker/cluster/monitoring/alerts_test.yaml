# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  # All is well.
  - interval: 1m
    input_series:
      - {series: 'up{job="gateways", instance="gateway1:9001"}', values: 1+0x20}
      - {series: 'up{job="workers", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'patroni_primary{instance="db1:8008"}', values: 1+0x20}
      - {series: 'patroni_primary{instance="db2:8008"}', values: 0+0x20}
      - {series: 'patroni_sync_standby{instance="db2:8008"}', values: 0+0x20}
      - {series: 'patroni_quorum_standby{instance="db2:8008"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="online"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="missing"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_peer_certificate_seconds{instance="worker1:9001"}', values: 2592001+0x20}
      - {series: 'holdfast_replication_lag_seconds{region="west", bucket="films"}', values: 0+60x20}
      - {series: 'holdfast_replication_overdue_seconds{region="west", bucket="films"}', values: 0+0x20}
    alert_rule_test:
      - {eval_time: 15m, alertname: CertificateEnds}
      - {eval_time: 15m, alertname: RegionBehind}
      - {eval_time: 15m, alertname: ObjectiveMissed}
      - {eval_time: 15m, alertname: NoGateway}
      - {eval_time: 15m, alertname: NoWorker}
      - {eval_time: 15m, alertname: NoDatabaseLeader}
      - {eval_time: 15m, alertname: NoSynchronousStandby}
      - {eval_time: 15m, alertname: DriveNotOnline}
      - {eval_time: 15m, alertname: UnreadableObjects}
  # The database and two drives went back in time.
  - interval: 1m
    input_series:
      - {series: 'holdfast_reconcile_pending{instance="worker1:9001"}', values: 0 0 1 1}
      - {series: 'holdfast_drives_behind{instance="worker1:9001"}', values: 0 0 2 2}
    alert_rule_test:
      - {eval_time: 1m, alertname: DatabaseWentBack}
      - {eval_time: 1m, alertname: DriveBehind}
      - eval_time: 2m
        alertname: DatabaseWentBack
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: The database was restored or has lost commits. Nothing is deleted until it is reconciled}
      - eval_time: 2m
        alertname: DriveBehind
        exp_alerts:
          - exp_labels: {severity: look}
            exp_annotations: {summary: 2 drives went back in time and are being compared}
  # A zone is away, with the database's leader.
  - interval: 1m
    input_series:
      - {series: 'up{job="gateways", instance="gateway1:9001"}', values: 0+0x20}
      - {series: 'up{job="gateways", instance="gateway2:9001"}', values: 1+0x20}
      - {series: 'patroni_primary{instance="db2:8008"}', values: 0+0x20}
      - {series: 'patroni_quorum_standby{instance="db2:8008"}', values: 0+0x20}
      - {series: 'patroni_sync_standby{instance="db2:8008"}', values: 0+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="not-responding", instance="gateway2:9001"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="not-responding", instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker2:9001"}', values: 3+0x20}
      - {series: 'holdfast_peer_certificate_seconds{instance="worker1:9001"}', values: 86400+0x20}
      - {series: 'holdfast_replication_lag_seconds{region="west", bucket="films", instance="worker1:9001"}', values: 1000+0x20}
      - {series: 'holdfast_replication_lag_seconds{region="west", bucket="films", instance="worker2:9001"}', values: 1200+0x20}
      - {series: 'holdfast_replication_overdue_seconds{region="west", bucket="films", instance="worker1:9001"}', values: 5+0x20}
      - {series: 'holdfast_peer_certificate_seconds{instance="worker1:9001", node="n1"}', values: 172800+0x20}
      - {series: 'holdfast_peer_certificate_seconds{instance="worker2:9001", node="n1"}', values: 172800+0x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: ObjectiveMissed
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: films}
            exp_annotations: {summary: "Bucket films misses its recovery point objective in west"}
      - eval_time: 15m
        alertname: CertificateEnds
        exp_alerts:
          - exp_labels: {severity: look, instance: "worker1:9001"}
            exp_annotations: {summary: "The certificate of worker1:9001 ends in 1d 0h 0m 0s"}
          - exp_labels: {severity: look, node: n1}
            exp_annotations: {summary: "The certificate of n1 ends in 2d 0h 0m 0s"}
      - eval_time: 15m
        alertname: RegionBehind
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: films}
            exp_annotations: {summary: "west lacks what bucket films took 20m 0s ago"}
      - {eval_time: 15m, alertname: NoGateway}
      - eval_time: 15m
        alertname: ProcessDown
        exp_alerts:
          - exp_labels: {severity: look, job: gateways, instance: "gateway1:9001"}
            exp_annotations: {summary: "gateway1:9001 does not answer"}
      - eval_time: 15m
        alertname: NoDatabaseLeader
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: No PostgreSQL leads. Reads and writes wait}
      - eval_time: 15m
        alertname: NoSynchronousStandby
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: No standby confirms commits. Writes wait}
      - eval_time: 15m
        alertname: DriveNotOnline
        exp_alerts:
          - exp_labels: {severity: look, drive: d1, state: not-responding}
            exp_annotations: {summary: "Drive d1 is not-responding"}
      - eval_time: 15m
        alertname: UnreadableObjects
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "3 blobs can't be read"}
