# docs/monitoring.md lists these alerts, with what to do about each. `page` means that data or service is at stake
# now. Several processes report the same drives and objects, so the rules take the worst value.
groups:
  - name: page
    rules:
      - alert: HoldfastDown
        expr: max(up{job="holdfast"}) == 0
        for: 1m
        labels: {severity: page}
        annotations: {summary: "No Holdfast process responds"}
      - alert: NoGateway
        expr: sum(up{job="gateways"}) == 0 or max(holdfast_finding{code="no-gateway"})
        for: 1m
        labels: {severity: page}
        annotations: {summary: "No gateway is running"}
      - alert: RequestsFailing
        expr: max by (code, region) (holdfast_finding{level="critical", code=~"reads-failing|writes-failing|address-unreachable"})
        for: 30s
        labels: {severity: page}
        annotations: {summary: "Requests fail in {{ $labels.region }} ({{ $labels.code }}). holdfast admin status names the error and the machine"}
      - alert: NoWorker
        expr: sum(up{job="workers"}) == 0 or max by (region) (holdfast_finding{code="no-worker"})
        for: 5m
        labels: {severity: page}
        annotations: {summary: "No worker is running{{ with $labels.region }} in {{ . }}{{ end }}. Nothing is repaired or deleted"}
      - alert: NoDatabaseLeader
        expr: max(holdfast_finding{code="no-database-leader"})
        for: 1m
        labels: {severity: page}
        annotations: {summary: "PostgreSQL has no leader. Reads and writes wait"}
      - alert: NoSynchronousStandby
        expr: max(holdfast_finding{code="no-database-standby"})
        for: 1m
        labels: {severity: page}
        annotations: {summary: "No standby confirms commits. Writes wait"}
      - alert: RegionOffline
        expr: max by (region, node) (holdfast_finding{code="region-offline", level="critical"})
        for: 2m
        labels: {severity: page}
        annotations: {summary: "Region {{ $labels.region }} is offline ({{ $labels.node }})"}
      - alert: UnreadableObjects
        expr: max(holdfast_blobs_unreadable) > 0 or max(holdfast_finding{code="objects-unreadable"})
        for: 2m
        labels: {severity: page}
        annotations: {summary: "Blobs can't be read: too few fragments are reachable"}
      - alert: NothingToSpare
        expr: max(holdfast_repair_owed_blobs{spares="0"}) > 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "One more drive failure can lose {{ $value }} blobs"}
      - alert: WrongParity
        expr: max(holdfast_parity_wrong) > 0
        labels: {severity: page}
        annotations: {summary: "Parity does not match its data"}
      - alert: DamagedWrite
        expr: max(holdfast_sample_failed) > 0
        labels: {severity: page}
        annotations: {summary: "A write was damaged within a day"}
      - alert: DatabaseWentBack
        expr: max(holdfast_reconcile_pending) > 0
        labels: {severity: page}
        annotations: {summary: "The database was restored or has lost commits. Nothing is deleted until it is reconciled"}
      - alert: DatabaseWraparound
        expr: max(holdfast_database_transaction_id_age) > 1e9
        for: 5m
        labels: {severity: page}
        annotations: {summary: "PostgreSQL has used half of its transaction ids, and stops writes when they run out. Run holdfast admin status"}
      - alert: CriticalFinding
        expr: >-
          max by (code, region, zone, node, folder, process, server, worker) (holdfast_finding{level="critical",
          code!~"no-gateway|reads-failing|writes-failing|address-unreachable|no-worker|no-database-leader|no-database-standby|region-offline|objects-unreadable|data-damaged|reconcile-pending|database-wraparound"})
        for: 2m
        labels: {severity: page}
        annotations: {summary: "Critical finding {{ $labels.code }}{{ with or $labels.server $labels.process $labels.worker $labels.node $labels.region }} ({{ . }}){{ end }}. Run holdfast admin status"}
  - name: look
    rules:
      - alert: ProcessDown
        expr: up == 0
        for: 2m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.instance }} does not respond"}
      - alert: ZoneOffline
        expr: max by (region, zone, node) (holdfast_finding{code="zone-offline"})
        for: 2m
        labels: {severity: look}
        annotations: {summary: "Zone {{ $labels.zone }} of {{ $labels.region }} is offline ({{ $labels.node }})"}
      - alert: NodeOffline
        expr: max by (region, zone, node) (holdfast_finding{code="node-offline"})
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Node {{ $labels.node }} in zone {{ $labels.zone }} is offline"}
      - alert: DatabaseServerOffline
        expr: max by (server) (holdfast_finding{code="database-server-offline"})
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Database server {{ $labels.server }} is offline"}
      - alert: DatabaseDeadRows
        expr: >-
          max by (table) (holdfast_database_table_dead_rows) > 1e6
          and max by (table) (holdfast_database_table_dead_rows) > max by (table) (holdfast_database_table_rows) / 5
        for: 6h
        labels: {severity: look}
        annotations: {summary: "PostgreSQL's vacuum does not keep up with the table {{ $labels.table }}"}
      - alert: DatabaseLarge
        expr: sum(max by (table) (holdfast_database_table_bytes)) > 1e12
        for: 1h
        labels: {severity: look}
        annotations: {summary: "The database has over 1 TB, which is more than one leader should hold"}
      - alert: DriveNotOnline
        expr: >-
          ((max by (drive, state) (holdfast_drive_state{state!="online", state!="draining"}) == 1)
          * on (drive) group_left (zone, node, folder)
          topk by (drive) (1, max by (drive, zone, node, folder) (holdfast_drive_info)))
          unless on (node) holdfast_node_up == 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.folder }} on {{ $labels.node }} (zone {{ $labels.zone }}) is {{ $labels.state }}"}
      - alert: DriveNearlyFull
        expr: >-
          (min by (drive) (holdfast_drive_free_bytes / (holdfast_drive_capacity_bytes > 0)) < 0.1)
          * on (drive) group_left (zone, node, folder)
          topk by (drive) (1, max by (drive, zone, node, folder) (holdfast_drive_info))
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.folder }} on {{ $labels.node }} (zone {{ $labels.zone }}) has less than 10 % free"}
      - alert: DriveFailing
        expr: >-
          (max by (drive) (increase(holdfast_drive_sync_errors_total[1h]) + increase(holdfast_drive_bad_blocks_total[1h])) > 0)
          * on (drive) group_left (zone, node, folder)
          topk by (drive) (1, max by (drive, zone, node, folder) (holdfast_drive_info))
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.folder }} on {{ $labels.node }} (zone {{ $labels.zone }}) fails syncs or returns wrong data"}
      - alert: ScrubFindings
        expr: >-
          (max by (drive) (increase(holdfast_drive_scrub_findings_total[1d])) > 0)
          * on (drive) group_left (zone, node, folder)
          topk by (drive) (1, max by (drive, zone, node, folder) (holdfast_drive_info))
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.folder }} on {{ $labels.node }} (zone {{ $labels.zone }}) has damaged or missing fragments"}
      - alert: ScrubTooSlow
        expr: >-
          (max by (drive) (holdfast_drive_oldest_unverified_seconds) > 14 * 86400)
          * on (drive) group_left (zone, node, folder)
          topk by (drive) (1, max by (drive, zone, node, folder) (holdfast_drive_info))
        for: 1h
        labels: {severity: look}
        annotations: {summary: "Drive {{ $labels.folder }} on {{ $labels.node }} (zone {{ $labels.zone }}) has not been scrubbed for 14 days"}
      - alert: DriveBehind
        expr: max(holdfast_drives_behind) > 0
        labels: {severity: look}
        annotations: {summary: "{{ $value }} drives were rolled back and are being checked"}
      - alert: BlockedRepair
        expr: max(holdfast_repair_blocked_fragments) > 0
        for: 10m
        labels: {severity: look}
        annotations: {summary: "Repair can't rebuild {{ $value }} fragments"}
      - alert: SlowRepair
        expr: max(holdfast_repair_at_risk_seconds{spares="0"}) > 3600
        labels: {severity: look}
        annotations: {summary: "The most urgent repairs have waited for {{ humanizeDuration $value }}"}
      - alert: AtRiskForLong
        expr: min_over_time(holdfast_blobs_at_risk[1d]) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Redundancy has been reduced for a day"}
      - alert: FragmentsVanished
        expr: max(holdfast_inventory_missing_fragments) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $value }} fragments have vanished from online drives"}
      - alert: ManyUnknownFragments
        expr: max(holdfast_inventory_quarantined_fragments) > 10000
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $value }} unreferenced fragments will be deleted after their quarantine"}
      - alert: JournalDegraded
        expr: max(holdfast_journal_degraded_seconds) > 600
        labels: {severity: look}
        annotations: {summary: "The metadata journal is on too few drives"}
      - alert: MetadataNotRecoverable
        expr: max by (region) (holdfast_metadata_recoverable) == 0 or min by (region) (holdfast_recovery_point_age_seconds) > 30
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The drives in {{ $labels.region }} can't rebuild the current database"}
      - alert: NoJournalImage
        expr: holdfast_journal_record_bytes > 2 * clamp_min(holdfast_journal_image_bytes, 67108864)
        for: 5m
        labels: {severity: look}
        annotations: {summary: "No new image of the metadata journal can be written"}
      - alert: RegionBehind
        expr: max by (region, bucket) (holdfast_replication_lag_seconds) > 900
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Replication of bucket {{ $labels.bucket }} to {{ $labels.region }} is {{ humanizeDuration $value }} behind"}
      - alert: ObjectiveMissed
        expr: max by (region, bucket) (holdfast_replication_overdue_seconds) > 0
        labels: {severity: look}
        annotations: {summary: "Bucket {{ $labels.bucket }} misses its recovery point objective in {{ $labels.region }}"}
      - alert: SafePointOld
        expr: max by (region, bucket) (holdfast_safe_point_age_seconds) > 900
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The safe point of bucket {{ $labels.bucket }} in {{ $labels.region }} is {{ humanizeDuration $value }} old"}
      - alert: SafePointDamaged
        expr: max by (region, bucket) (holdfast_safe_point_damaged)
        for: 15m
        labels: {severity: look}
        annotations: {summary: "The safe point of bucket {{ $labels.bucket }} in {{ $labels.region }} has a damaged copy"}
      - alert: ClockNotTrusted
        expr: min(holdfast_clock_trusted) == 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The clock is not trusted. Nothing is deleted by time"}
      - alert: CertificateEnds
        expr: max by (node, process) (holdfast_finding{code="certificate-expiring"})
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The peer certificate of {{ or $labels.node $labels.process }} was not renewed. Run holdfast admin status"}
      - alert: HttpsCertificateEnds
        expr: max(holdfast_finding{code="https-certificate-expiring"})
        for: 5m
        labels: {severity: look}
        annotations: {summary: "An HTTPS certificate expires soon, or has expired. Run holdfast admin https show"}
      - alert: FailedWrites
        expr: sum by (reason) (rate(holdfast_put_failures_total{reason!="body", reason!="refused"}[5m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Writes fail: {{ $labels.reason }}"}
      - alert: InternalErrors
        expr: sum by (operation) (rate(holdfast_s3_errors_total{code="InternalError"}[5m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.operation }} fails with InternalError. See the log"}
      - alert: Unavailable
        expr: sum by (operation) (rate(holdfast_s3_errors_total{code="ServiceUnavailable"}[5m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.operation }} is refused: too few drives, no free space, or no database"}
      - alert: MemoryFull
        expr: min_over_time(holdfast_memory_used_bytes[5m]) / holdfast_memory_limit_bytes > 0.9
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Requests wait for memory on {{ $labels.instance }}"}
      - alert: RateLimited
        expr: sum by (of, limit) (rate(holdfast_s3_rate_limited_total[5m])) > 0
        for: 15m
        labels: {severity: look}
        annotations: {summary: "A rate limit refuses requests ({{ $labels.of }}, {{ $labels.limit }})"}
      - alert: BucketGrows
        expr: max by (bucket) (delta(holdfast_bucket_bytes[1d])) > 1e12
        labels: {severity: look}
        annotations: {summary: "Bucket {{ $labels.bucket }} grew by over 1 TB in a day"}
      - alert: LifecycleBehind
        expr: max(holdfast_lifecycle_oldest_overdue_seconds) > 3600
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Lifecycle rules are {{ humanizeDuration $value }} behind"}
      - alert: HistoryNearlyFull
        expr: max by (bucket) (holdfast_history_bytes / holdfast_history_limit_bytes) >= 0.8
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The history of bucket {{ $labels.bucket }} is at {{ humanizePercentage $value }} of its size limit"}
      - alert: QuotaNearlyFull
        expr: max by (of, name, unit) (holdfast_quota_used / holdfast_quota_limit) >= 0.9
        for: 5m
        labels: {severity: look}
        annotations: {summary: "The {{ $labels.of }} {{ $labels.name }} uses {{ humanizePercentage $value }} of its quota of {{ $labels.unit }}"}
      - alert: ReencodeFailures
        expr: sum(increase(holdfast_reencode_failures_total[1h])) > 0
        labels: {severity: look}
        annotations: {summary: "Blobs can't be re-encoded"}
      - alert: ReencodeStuck
        expr: holdfast_reencode_active == 1 and delta(holdfast_reencode_remaining_bytes[1h]) >= 0
        for: 6h
        labels: {severity: look}
        annotations: {summary: "A re-encode makes no progress"}
      - alert: WebhookFailing
        expr: max by (webhook) (holdfast_webhook_failing) == 1
        for: 10m
        labels: {severity: look}
        annotations: {summary: "Webhook {{ $labels.webhook }} accepts no events"}
      - alert: WebhookLate
        expr: max by (webhook) (holdfast_webhook_oldest_unsent_age_seconds) > 3600
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Events for webhook {{ $labels.webhook }} are {{ humanizeDuration $value }} late"}
      - alert: WebhookLostEvents
        expr: sum by (webhook) (increase(holdfast_webhook_parked_total[1h]) + increase(holdfast_webhook_skipped_changes_total[1h])) > 0
        labels: {severity: look}
        annotations: {summary: "Events for webhook {{ $labels.webhook }} were not delivered"}
      - alert: AuditLogFailing
        expr: max by (instance) (holdfast_audit_failing) == 1
        for: 1m
        labels: {severity: look}
        annotations: {summary: "{{ $labels.instance }} can't write its audit log"}
      - alert: AuditEventsLost
        expr: sum by (instance) (increase(holdfast_audit_events_lost_total[1h])) > 0
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} has lost audit events"}
      - alert: KeyServiceFailing
        expr: sum by (instance) (rate(holdfast_kms_requests_total{outcome="error"}[2m])) > 0
        for: 5m
        labels: {severity: look}
        annotations: {summary: "Calls of {{ $labels.instance }} to the key service fail"}
      - alert: WarningFinding
        expr: >-
          max by (code, region, zone, node, folder, process, server, worker) (holdfast_finding{level="warning",
          code!~"region-offline|zone-offline|node-offline|drive-offline|drive-read-only|drive-rolled-back|space-low|database-server-offline|replication-behind|safe-point-behind|certificate-expiring|https-certificate-expiring|clock-untrusted|journal-degraded|no-recovery-point|recovery-point-old|redundancy-reduced|redundancy-unknown|audit-log-failing|key-service-failing|quota-low"})
        for: 15m
        labels: {severity: look}
        annotations: {summary: "Finding {{ $labels.code }}{{ with or $labels.server $labels.process $labels.worker $labels.node $labels.region }} ({{ . }}){{ end }}. Run holdfast admin status"}
