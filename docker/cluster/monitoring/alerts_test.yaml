# promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  # All is well.
  - interval: 1m
    input_series:
      - {series: 'up{job="gateways", instance="gateway1:9001"}', values: 1+0x20}
      - {series: 'up{job="workers", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_drive_info{drive="d1", zone="a", node="n1", folder="/disk1"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="online"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="missing"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_peer_certificate_seconds{instance="worker1:9001"}', values: 86400+0x20}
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
  # One safe point stands still, one advances, and one is old for two minutes.
  - interval: 1m
    input_series:
      - {series: 'holdfast_safe_point_age_seconds{region="west", bucket="stuck", instance="worker1:9001"}', values: 0+60x30}
      - {series: 'holdfast_safe_point_age_seconds{region="west", bucket="stuck", instance="worker2:9001"}', values: 0+59x30}
      - {series: 'holdfast_safe_point_age_seconds{region="west", bucket="films", instance="worker1:9001"}', values: 12+0x30}
      - {series: 'holdfast_safe_point_age_seconds{region="west", bucket="burst", instance="worker1:9001"}', values: 0+0x28 5000 5060}
      - {series: 'holdfast_safe_point_damaged{region="west", bucket="films", instance="worker1:9001"}', values: 1+0x30}
      - {series: 'holdfast_finding{code="safe-point-behind", level="warning", region="west"}', values: 1+0x30}
    alert_rule_test:
      - {eval_time: 10m, alertname: SafePointDamaged}
      - eval_time: 20m
        alertname: SafePointDamaged
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: films}
            exp_annotations: {summary: "The safe point of bucket films in west has a damaged copy"}
      - {eval_time: 20m, alertname: SafePointOld}
      - eval_time: 30m
        alertname: SafePointOld
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: stuck}
            exp_annotations: {summary: "The safe point of bucket stuck in west is 30m 0s old"}
      - {eval_time: 30m, alertname: WarningFinding}
  # Writes fail for no known reason.
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{code="writes-failing", level="critical", region="west", instance="worker1:9001"}', values: 1+0x5}
    alert_rule_test:
      - {eval_time: 5m, alertname: CriticalFinding}
      - eval_time: 1m
        alertname: RequestsFailing
        exp_alerts:
          - exp_labels: {severity: page, code: writes-failing, region: west}
            exp_annotations: {summary: Requests fail in west (writes-failing). holdfast admin status names the error and the machine}
  # The database and two drives were rolled back.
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
            exp_annotations: {summary: 2 drives were rolled back and are being checked}
  # Zone a is offline with the database's leader, and a drive in zone b hangs.
  - interval: 1m
    input_series:
      - {series: 'up{job="gateways", instance="gateway1:9001"}', values: 0+0x20}
      - {series: 'up{job="gateways", instance="gateway2:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="no-database-leader", level="critical", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="no-database-standby", level="critical", server="db1", instance="worker2:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="zone-offline", level="warning", region="east", zone="a", node="n1, n2", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="zone-offline", level="warning", region="east", zone="a", node="n1, n2", instance="worker2:9001"}', values: 1+0x20}
      - {series: 'holdfast_node_up{node="n1", zone="a"}', values: 0+0x20}
      - {series: 'holdfast_node_up{node="n3", zone="b"}', values: 1+0x20}
      - {series: 'holdfast_drive_info{drive="d0", zone="a", node="n1", folder="/disk1"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d0", state="not-responding"}', values: 1+0x20}
      - {series: 'holdfast_drive_info{drive="d1", zone="b", node="n3", folder="/disk2", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_drive_info{drive="d1", zone="b", node="n3", folder="/disk2", instance="worker2:9001"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="not-responding", instance="gateway2:9001"}', values: 1+0x20}
      - {series: 'holdfast_drive_state{drive="d1", state="not-responding", instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker1:9001"}', values: 0+0x20}
      - {series: 'holdfast_blobs_unreadable{instance="worker2:9001"}', values: 3+0x20}
      - {series: 'holdfast_finding{code="certificate-expiring", level="warning", process="gateway/g1", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_replication_lag_seconds{region="west", bucket="films", instance="worker1:9001"}', values: 1000+0x20}
      - {series: 'holdfast_replication_lag_seconds{region="west", bucket="films", instance="worker2:9001"}', values: 1200+0x20}
      - {series: 'holdfast_replication_overdue_seconds{region="west", bucket="films", instance="worker1:9001"}', values: 5+0x20}
      - {series: 'holdfast_finding{code="certificate-expiring", level="warning", node="n1", instance="worker1:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="certificate-expiring", level="warning", node="n1", instance="worker2:9001"}', values: 1+0x20}
    alert_rule_test:
      - eval_time: 15m
        alertname: ObjectiveMissed
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: films}
            exp_annotations: {summary: "Bucket films misses its recovery point objective in west"}
      - eval_time: 15m
        alertname: CertificateEnds
        exp_alerts:
          - exp_labels: {severity: look, process: gateway/g1}
            exp_annotations: {summary: "The peer certificate of gateway/g1 was not renewed. Run holdfast admin status"}
          - exp_labels: {severity: look, node: n1}
            exp_annotations: {summary: "The peer certificate of n1 was not renewed. Run holdfast admin status"}
      - eval_time: 15m
        alertname: RegionBehind
        exp_alerts:
          - exp_labels: {severity: look, region: west, bucket: films}
            exp_annotations: {summary: "Replication of bucket films to west is 20m 0s behind"}
      - {eval_time: 15m, alertname: NoGateway}
      - eval_time: 15m
        alertname: ProcessDown
        exp_alerts:
          - exp_labels: {severity: look, job: gateways, instance: "gateway1:9001"}
            exp_annotations: {summary: "gateway1:9001 does not respond"}
      - eval_time: 15m
        alertname: NoDatabaseLeader
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: PostgreSQL has no leader. Reads and writes wait}
      - eval_time: 15m
        alertname: NoSynchronousStandby
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: No standby confirms commits. Writes wait}
      - eval_time: 15m
        alertname: DriveNotOnline
        exp_alerts:
          - exp_labels: {severity: look, drive: d1, state: not-responding, zone: b, node: n3, folder: /disk2}
            exp_annotations: {summary: "Drive /disk2 on n3 (zone b) is not-responding"}
      - eval_time: 15m
        alertname: UnreadableObjects
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "Blobs can't be read: too few fragments are reachable"}
      - eval_time: 16m
        alertname: ZoneOffline
        exp_alerts:
          - exp_labels: {severity: look, region: east, zone: a, node: "n1, n2"}
            exp_annotations: {summary: "Zone a of east is offline (n1, n2)"}
      - {eval_time: 16m, alertname: CriticalFinding}
      - {eval_time: 16m, alertname: WarningFinding}
  # A region is offline, and there are findings without a rule of their own.
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{code="region-offline", level="critical", region="west", node="x1, x2"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="writes-unavailable", level="critical", region="east"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="worker-paused", level="warning", worker="repair"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="drive-draining", level="info", node="n1"}', values: 1+0x20}
      - {series: 'holdfast_drive_info{drive="d1", zone="b", node="n3", folder="/disk2"}', values: 1+0x20}
      - {series: 'holdfast_drive_free_bytes{drive="d1"}', values: 5+0x20}
      - {series: 'holdfast_drive_capacity_bytes{drive="d1"}', values: 100+0x20}
    alert_rule_test:
      - eval_time: 16m
        alertname: RegionOffline
        exp_alerts:
          - exp_labels: {severity: page, region: west, node: "x1, x2"}
            exp_annotations: {summary: "Region west is offline (x1, x2)"}
      - eval_time: 16m
        alertname: CriticalFinding
        exp_alerts:
          - exp_labels: {severity: page, code: writes-unavailable, region: east}
            exp_annotations: {summary: "Critical finding writes-unavailable (east). Run holdfast admin status"}
      - eval_time: 16m
        alertname: WarningFinding
        exp_alerts:
          - exp_labels: {severity: look, code: worker-paused, worker: repair}
            exp_annotations: {summary: "Finding worker-paused (repair). Run holdfast admin status"}
      - eval_time: 16m
        alertname: DriveNearlyFull
        exp_alerts:
          - exp_labels: {severity: look, drive: d1, zone: b, node: n3, folder: /disk2}
            exp_annotations: {summary: "Drive /disk2 on n3 (zone b) has less than 10 % free"}
  # The audit log and the key service fail.
  - interval: 1m
    input_series:
      - {series: 'holdfast_audit_failing{instance="gateway1:9001"}', values: 0 1+0x10}
      - {series: 'holdfast_audit_events_lost_total{instance="gateway1:9001"}', values: 0+0x5 7+0x5}
      - {series: 'holdfast_kms_requests_total{instance="gateway1:9001", outcome="error"}', values: 0+3x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: AuditEventsLost}
      - eval_time: 4m
        alertname: AuditLogFailing
        exp_alerts:
          - exp_labels: {severity: look, instance: "gateway1:9001"}
            exp_annotations: {summary: "gateway1:9001 can't write its audit log"}
      - eval_time: 8m
        alertname: AuditEventsLost
        exp_alerts:
          - exp_labels: {severity: page, instance: "gateway1:9001"}
            exp_annotations: {summary: "gateway1:9001 has lost audit events"}
      - eval_time: 8m
        alertname: KeyServiceFailing
        exp_alerts:
          - exp_labels: {severity: look, instance: "gateway1:9001"}
            exp_annotations: {summary: "Calls of gateway1:9001 to the key service fail"}

  - interval: 1m
    input_series:
      - {series: 'holdfast_metadata_recoverable{region="west"}', values: 1 0+0x10}
      - {series: 'holdfast_recovery_point_age_seconds{region="east"}', values: 2+60x10}
    alert_rule_test:
      - {eval_time: 4m, alertname: MetadataNotRecoverable}
      - eval_time: 8m
        alertname: MetadataNotRecoverable
        exp_alerts:
          - exp_labels: {severity: look, region: west}
            exp_annotations: {summary: "The drives in west can't rebuild the current database"}
          - exp_labels: {severity: look, region: east}
            exp_annotations: {summary: "The drives in east can't rebuild the current database"}
  # An HTTPS certificate expires: one alert, however many workers report it.
  - interval: 1m
    input_series:
      - {series: 'holdfast_finding{code="https-certificate-expiring", level="warning", instance="m1:9001"}', values: 1+0x20}
      - {series: 'holdfast_finding{code="https-certificate-expiring", level="warning", instance="m2:9001"}', values: 1+0x20}
    alert_rule_test:
      - {eval_time: 20m, alertname: WarningFinding}
      - eval_time: 20m
        alertname: HttpsCertificateEnds
        exp_alerts:
          - exp_labels: {severity: look}
            exp_annotations: {summary: "An HTTPS certificate expires soon, or has expired. Run holdfast admin https show"}
  # PostgreSQL ages. Two workers report the same tables, and a small queue has more dead rows than live ones.
  - interval: 5m
    input_series:
      - {series: 'holdfast_database_transaction_id_age{instance="m1:9001"}', values: 2e8+0x11 11e8+0x80}
      - {series: 'holdfast_database_table_bytes{table="versions", instance="m1:9001"}', values: 6e11+0x90}
      - {series: 'holdfast_database_table_bytes{table="versions", instance="m2:9001"}', values: 6e11+0x90}
      - {series: 'holdfast_database_table_bytes{table="blobs", instance="m1:9001"}', values: 0+0x40 5e11+0x50}
      - {series: 'holdfast_database_table_rows{table="versions"}', values: 1e7+0x90}
      - {series: 'holdfast_database_table_dead_rows{table="versions"}', values: 3e6+0x90}
      - {series: 'holdfast_database_table_rows{table="changes"}', values: 10+0x90}
      - {series: 'holdfast_database_table_dead_rows{table="changes"}', values: 5e4+0x90}
    alert_rule_test:
      - {eval_time: 30m, alertname: DatabaseWraparound}
      - {eval_time: 3h, alertname: DatabaseLarge}
      - {eval_time: 3h, alertname: DatabaseDeadRows}
      - eval_time: 2h
        alertname: DatabaseWraparound
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "PostgreSQL has used half of its transaction ids, and stops writes when they run out. Run holdfast admin status"}
      - eval_time: 7h
        alertname: DatabaseLarge
        exp_alerts:
          - exp_labels: {severity: look}
            exp_annotations: {summary: "The database has over 1 TB, which is more than one leader should hold"}
      - eval_time: 7h
        alertname: DatabaseDeadRows
        exp_alerts:
          - exp_labels: {severity: look, table: versions}
            exp_annotations: {summary: "PostgreSQL's vacuum does not keep up with the table versions"}
  # One quota is nearly full, as two workers report, and one is not.
  - interval: 1m
    input_series:
      - {series: 'holdfast_quota_limit{of="account", name="ml", unit="bytes", instance="m1:9001"}', values: 100+0x20}
      - {series: 'holdfast_quota_used{of="account", name="ml", unit="bytes", instance="m1:9001"}', values: 90+0x20}
      - {series: 'holdfast_quota_limit{of="account", name="ml", unit="bytes", instance="m2:9001"}', values: 100+0x20}
      - {series: 'holdfast_quota_used{of="account", name="ml", unit="bytes", instance="m2:9001"}', values: 90+0x20}
      - {series: 'holdfast_quota_limit{of="bucket", name="films", unit="objects", instance="m1:9001"}', values: 100+0x20}
      - {series: 'holdfast_quota_used{of="bucket", name="films", unit="objects", instance="m1:9001"}', values: 89+0x20}
      - {series: 'holdfast_finding{code="quota-low", level="warning"}', values: 1+0x20}
    alert_rule_test:
      - {eval_time: 20m, alertname: WarningFinding}
      - eval_time: 10m
        alertname: QuotaNearlyFull
        exp_alerts:
          - exp_labels: {severity: look, of: account, name: ml, unit: bytes}
            exp_annotations: {summary: "The account ml uses 90% of its quota of bytes"}
