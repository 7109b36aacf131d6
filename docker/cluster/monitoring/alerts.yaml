# What to do about each: docs/monitoring.md. `page` means that data or service is at stake now. Several
# processes tell of the same drives and objects, so the worst that one of them says counts.
groups:
  - name: page
    rules:
      - alert: NoGateway
        expr: sum(up{job="gateways"}) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: No gateway answers}
      - alert: NoWorker
        expr: sum(up{job="workers"}) == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: Nothing is repaired and nothing is deleted}
      - alert: NoDatabaseLeader
        expr: (sum(patroni_primary) or vector(0)) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: No PostgreSQL leads. Reads and writes wait}
      - alert: NoSynchronousStandby
        expr: sum(patroni_quorum_standby) + sum(patroni_sync_standby) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: No standby confirms commits. Writes wait}
      - alert: UnreadableObjects
        expr: max(holdfast_blobs_unreadable) > 0
        for: 2m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} blobs can't be read"}
      - alert: NothingToSpare
        expr: max(holdfast_repair_owed_blobs{spares="0"}) > 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "{{ $value }} blobs are lost with one more drive"}
      - alert: WrongParity
        expr: max(holdfast_parity_wrong) > 0
        labels: {severity: page}
        annotations: {summary: Parity does not match its data}
      - alert: DamagedWrite
        expr: max(holdfast_sample_failed) > 0
        labels: {severity: page}
        annotations: {summary: A write was damaged within a day}
      - alert: DatabaseWentBack
        expr: max(holdfast_reconcile_pending) > 0
        labels: {severity: page}
        annotations: {summary: The database was restored or has lost commits. Nothing is deleted until it is reconciled}
  - name: look
    rules:
      - alert: DriveBehind
        expr: max(holdfast_drives_behind) > 0
        labels: {severity: look}
        annotations: {summary: "{{ $value }} drives went back in time and are being compared"}
      - alert: ProcessDown
        expr: up == 0
        for: 2m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.instance }} does not answer"}
      - alert: DriveNotOnline
        expr: max by (drive, state) (holdfast_drive_state{state!="online", state!="draining"}) == 1
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.drive }} is {{ $labels.state }}"}
      - alert: DriveNearlyFull
        expr: min by (drive) (holdfast_drive_free_bytes / (holdfast_drive_capacity_bytes > 0)) < 0.1
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.drive }} has less than a tenth of its space left"}
      - alert: BlockedRepair
        expr: max(holdfast_repair_blocked_fragments) > 0
        for: 10m
        labels: {severity: look}
        annotations: {summary: No drive can take what is owed}
      - alert: AtRiskForLong
        expr: min_over_time(holdfast_blobs_at_risk[1d]) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: Redundancy has been missing for a day}
      - alert: RegionBehind
        expr: max by (region, bucket) (holdfast_replication_lag_seconds) > 900
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.region }} lacks what bucket {{ $labels.bucket }} took {{ humanizeDuration $value }} ago"}
      - alert: ObjectiveMissed
        expr: max by (region, bucket) (holdfast_replication_overdue_seconds) > 0
        labels: {severity: look}
        annotations: {summary: "Bucket {{ $labels.bucket }} misses its recovery point objective in {{ $labels.region }}"}
      - alert: ClockNotTrusted
        expr: min(holdfast_clock_trusted) == 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: Nothing is deleted by time}
      - alert: CertificateEnds
        expr: >-
          (min by (node) (holdfast_peer_certificate_seconds{node!=""})
          or min by (instance) (holdfast_peer_certificate_seconds{node=""})) < 30 * 86400
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The certificate of {{ or $labels.node $labels.instance }} ends in {{ humanizeDuration $value }}"}
      - alert: InternalErrors
        expr: sum by (operation) (rate(holdfast_s3_errors_total{code="InternalError"}[5m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.operation }} fails: see the log"}
      - alert: Unavailable
        expr: sum by (operation) (rate(holdfast_s3_errors_total{code="ServiceUnavailable"}[5m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.operation }} is refused: too few drives, no room, or no database"}
