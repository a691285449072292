# Prometheus alert rules for Trunkline. Scrape the brokers of a cluster as one job: alerts tell clusters apart by its name.
# A standby site needs a job of its own.
#
# severity is critical (something does not work: now), warning (before the next fault: today) or info (when there is time).
# Causes come first: what merely follows from one that fires is not told, see "unless".
groups:
  - name: trunkline
    rules:
      # Brokers that no other one hears.
      - record: trunkline:brokers_dead
        expr: >-
          sum by (job) (max by (job, peer) (trunkline_liveness_peer_state == bool 1) == bool 0)
          or max by (job) (trunkline_meta_brokers) * 0
      # Brokers that should answer Prometheus and do not. While there are some, sums over all brokers are too small.
      - record: trunkline:brokers_unseen
        expr: max by (job) (trunkline_meta_brokers) - count by (job) (trunkline_meta_brokers) - trunkline:brokers_dead

      - alert: TrunklineClusterDown
        # With service discovery the targets vanish with the brokers, so "up" may be absent instead of 0.
        expr: >-
          max by (job) (last_over_time(trunkline_meta_brokers[1d]))
          unless on (job) (up == 1 and on (job, instance) last_over_time(trunkline_meta_brokers[1d]))
          unless on (job) trunkline_standby == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No broker of {{ $labels.job }} answers Prometheus.
          action: Start the brokers (systemctl start trunklined), or find out what cuts Prometheus off from their admin ports.
      - alert: TrunklineBrokerDown
        expr: max by (job, peer) (trunkline_liveness_peer_state == bool 1) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Broker {{ $labels.peer }} of {{ $labels.job }} is down, or cut off from all others.
          action: Start it again; its log says why it ended. If the machine is lost, replace the broker.
      - alert: TrunklinePartitionsWithoutLeader
        expr: >-
          max by (job) (trunkline_meta_partitions) - sum by (job) (trunkline_partition_leading) > 0
          unless on (job) trunkline:brokers_unseen > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader: nothing can be published to them or received."
          action: Run "trunkline cluster health"; it names the brokers to start.
      - alert: TrunklineAlarmsNotRaised
        expr: >-
          max by (job) (trunkline_alarms_watching) == 0
          unless on (job) trunkline:brokers_unseen > 0
          unless on (job) ALERTS{alertname="TrunklinePartitionsWithoutLeader"}
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No broker of {{ $labels.job }} watches the cluster, so no alarm is raised or cleared.
          action: Run "trunkline cluster health". If the metadata has a leader, look for "alarms are not kept up to date" in its log.
      - alert: TrunklineTwoClusters
        expr: trunkline_two_clusters > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} lost its data and founded a second cluster {{ $labels.job }}: clients may reach either."
          action: Run "trunkline cluster health" with the context.json in the data directory of that broker.
      - alert: TrunklineBrokerNotScraped
        expr: trunkline:brokers_unseen > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} run, and Prometheus gets no metrics of them."
          action: Add them to the targets of the job, or let Prometheus reach their admin ports.

      - alert: TrunklineDiskFull
        expr: >-
          trunkline_disk_free_bytes < 1e9
          or sum by (job, instance) (increase(trunkline_session_errors_total{code="disk_reserve"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is full; publishes to the partitions that it leads are refused, or soon will be.
          action: Give it more space, or shorten the retention of large topics.
      - alert: TrunklineDiskFillsUp
        expr: >-
          predict_linear(trunkline_disk_free_bytes[6h], 86400) < 1e9 and trunkline_disk_free_bytes < 100e9
          unless on (job, instance) ALERTS{alertname="TrunklineDiskFull"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day if this goes on.
          action: Give it more space, or shorten the retention of large topics.
      - alert: TrunklineDiskHangs
        expr: max_over_time(trunkline_raft_log_stalled_seconds[5m]) > 1
        labels: {severity: warning}
        annotations:
          summary: A write on {{ $labels.instance }} took {{ $value | humanizeDuration }}, and the broker gave its leaderships up.
          action: Look at the disk and at the kernel's log; replace the broker if it happens again.
      - alert: TrunklineDiskSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(trunkline_journal_sync_seconds_bucket[10m]))) > 0.1
          unless on (job, instance) ALERTS{alertname="TrunklineDiskHangs"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One sync in 100 takes {{ $value | humanizeDuration }} or longer on {{ $labels.instance }}.
          action: Look for what else uses the disk, or give the broker a faster one.
      - alert: TrunklineReplicasDiffer
        expr: trunkline_diverged_replicas > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} belong to partitions whose replicas differ."
          action: Do not remove or replace a broker. Run "trunkline cluster diff", and see docs/recovery.md, Replicas that differ.
      - alert: TrunklineDataDamaged
        expr: max_over_time(trunkline_fsm_damaged_segments[5m]) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} segments on {{ $labels.instance }} are damaged and are not repaired from other replicas."
          action: Run "trunkline cluster health", and see docs/recovery.md, Damaged files.
      - alert: TrunklineDiskLies
        expr: increase(trunkline_fsm_segments_damaged_total[1d]) > 0 unless on (job, instance) ALERTS{alertname="TrunklineDataDamaged"}
        labels: {severity: warning}
        annotations:
          summary: Damage was found and repaired on {{ $labels.instance }}.
          action: Check the disk (smartctl); replace it if this happens again.
      - alert: TrunklineProcessorStarved
        expr: avg_over_time(trunkline_processor_overslept_ratio[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets too little processor time, and hands its leaderships over."
          action: Move other programs away, raise the limit of the container, or add brokers.
      - alert: TrunklineClockWrong
        expr: trunkline_clock_ahead_seconds != 0 or trunkline_clock_apart_seconds != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} off.
          action: Repair its time service (chronyc tracking).
      # The counter of a code appears with its first error, of which increase() sees nothing.
      - alert: TrunklineBrokerErrors
        expr: >-
          count by (job, instance) (
            increase(trunkline_session_panics_total[10m]) > 0
            or increase(trunkline_session_errors_total{code=~"internal|corrupt_log"}[10m]) > 0
            or (trunkline_session_errors_total{code=~"internal|corrupt_log"} unless trunkline_session_errors_total offset 10m)
            and on (job, instance) trunkline_session_panics_total offset 10m
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} failed at something that it should be able to do."
          action: Look for "level=ERROR" in its log, and report it.

      - alert: TrunklineCertificateExpired
        # A short-lived certificate is critical once half of its warning period has passed.
        expr: >-
          trunkline_certificate_expiry_timestamp_seconds - time() < 3 * 86400
          unless (trunkline_certificate_warning_timestamp_seconds + trunkline_certificate_expiry_timestamp_seconds) / 2 > time()
        labels: {severity: critical}
        annotations:
          summary: A certificate of {{ $labels.instance }} ends within 3 days, or has ended.
          action: Replace it now, see docs/security.md, Certificates. No restart is needed.
      - alert: TrunklineCertificateExpires
        expr: >-
          trunkline_certificate_expiry_timestamp_seconds - time() < 30 * 86400
          unless trunkline_certificate_warning_timestamp_seconds > time()
          unless on (job, instance) ALERTS{alertname="TrunklineCertificateExpired"}
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} ends in {{ $value | humanizeDuration }}.
          action: Replace it, see docs/security.md, Certificates. No restart is needed.
      - alert: TrunklineFilesRefused
        expr: trunkline_refused_files > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not applied a changed certificate, revocation list or tokens file."
          action: Correct the file that `trunkline cluster health` names before you restart the broker.
      - alert: TrunklineCertificatesUnnamed
        expr: max by (job) (trunkline_unnamed_certificates) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} brokers of {{ $labels.job }} have certificates that do not name them."
          action: Replace these, see docs/security.md, Certificates.
      - alert: TrunklineOpenToAll
        expr: max by (job) (trunkline_open_to_all) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Everybody who reaches {{ $labels.job }} may read and delete everything.
          action: Delete or limit the identity anonymous, or confirm with auth.anonymous that this is intended, see docs/security.md.

      # What users notice. It has a cause above most of the time, and then that one is told alone.
      - alert: TrunklineClientsRefused
        expr: sum by (job) (rate(trunkline_transport_refused_connections_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Brokers of {{ $labels.job }} refuse clients, because there are too many.
          action: See docs/limits.md, Many clients.
      - alert: TrunklineOverloaded
        # The cause is no label, because a change of it would restart "for".
        expr: >-
          min_over_time(trunkline_overload_threshold_class[5m])
          and on (job, instance) sum by (job, instance) (avg_over_time(trunkline_overload_active{cause!~"reader|replica"}[5m])) > 0.25
          unless on (job, instance) ALERTS{alertname=~"Trunkline(Disk(Hangs|Slow)|ProcessorStarved)", alertstate="firing"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is overloaded (cause:
            {{ range printf "topk(1, avg_over_time(trunkline_overload_active{job=%q, instance=%q}[5m]))" $labels.job $labels.instance | query }}{{ .Labels.cause }}{{ end }}),
            and holds back class {{ $value }} and less urgent ones.
          action: Run "trunkline cluster status", which names the accounts. Add capacity, or give bulk publishers a less urgent class.
      - alert: TrunklineUrgentClassesHeldBack
        expr: quantile_over_time(0.5, trunkline_overload_threshold_class[2m]) < 16
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is so overloaded that it holds back classes more urgent than the default."
          action: Run "trunkline cluster status", which names the accounts. Add capacity, or bound them with "trunkline access priority".
      - alert: TrunklinePublishersPaced
        expr: avg_over_time(trunkline_overload_active{cause=~"reader|replica"}[10m]) > 0.5
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} has paced publishers for more than 30 minutes, so that a {{ $labels.cause }} catches up."
          action: Run "trunkline subscription list" and "trunkline cluster plan" to see how far it is behind.
      - alert: TrunklinePublishSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, le) (rate(trunkline_session_publish_seconds_bucket[5m]))) > 0.5
          unless on (job) ALERTS{alertname=~"Trunkline(BrokerDown|PartitionsWithoutLeader|Disk.*|ProcessorStarved|Overloaded)"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: One publish in 100 takes {{ $value | humanizeDuration }} or longer on {{ $labels.job }}.
          action: Look for a slow disk, a slow network and a busy processor in the dashboard "Trunkline brokers".
      - alert: TrunklineConsumersBehind
        expr: >-
          count by (job) (max by (job, topic, subscription) (trunkline_subscription_oldest_unacknowledged_seconds) > 900)
          unless on (job) ALERTS{alertname=~"Trunkline(PartitionsWithoutLeader|ClusterDown)"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} or more subscriptions of {{ $labels.job }} have records that wait for more than 15 minutes."
          action: Run "trunkline subscription list"; start more consumers, or delete subscriptions that nobody uses.
      - alert: TrunklineConsumersStuck
        expr: sum by (job) (trunkline_subscription_held_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The consumers of {{ $value }} partitions of {{ $labels.job }} do not get on.
          action: A record holds them up, see docs/monitoring.md, Stalled subscriptions.
      - alert: TrunklineJobsFailed
        expr: >-
          sum by (job, topic, subscription) (increase(trunkline_subscription_shared_outcomes_total{outcome=~"rejected|exhausted"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Jobs of {{ $labels.subscription }} on {{ $labels.topic }} in {{ $labels.job }} were rejected or have used up their attempts.
          action: Run "trunkline dead-letter list" on the dead-letter topic of the subscription, remove the cause, and resend them.
      - alert: TrunklineTransactionStuck
        expr: >-
          max by (job) (trunkline_transaction_oldest_seconds) > 300
          unless on (job) ALERTS{alertname=~"Trunkline(PartitionsWithoutLeader|ClusterDown)"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A transaction of {{ $labels.job }} has been open for {{ $value | humanizeDuration }}, and holds up readers.
          action: Run "trunkline transaction list"; check its producer, or run "trunkline transaction abort ID". See docs/monitoring.md, Transactions.
      - alert: TrunklineRecordsMissed
        expr: sum by (job) (increase(trunkline_feed_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Retention removed records of {{ $labels.job }} that a consumer had not read.
          action: Lengthen the retention of the topic, or start more consumers.
      - alert: TrunklineMQTTClientsRefused
        expr: sum by (job) (rate(trunkline_mqtt_closed_connections_total{reason="max_connections"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Brokers of {{ $labels.job }} refuse MQTT clients, because there are too many.
          action: Raise mqtt.max_connections, add brokers, or check that the load balancer spreads the clients evenly.
      - alert: TrunklineMQTTMessagesDropped
        expr: sum by (job) (increase(trunkline_mqtt_outbox_dropped_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Wills or QoS 2 messages of MQTT clients of {{ $labels.job }} could not be published.
          action: Run "trunkline cluster health", which gives the reason for ten minutes. Check their topic, and their author's rights.
      - alert: TrunklineMQTTRecordsMissed
        expr: sum by (job) (increase(trunkline_mqtt_retention_gaps_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Retention removed records of {{ $labels.job }} before an MQTT session reached them.
          action: Lengthen the retention of the topic, or lower mqtt.max_session_expiry to it.
      - alert: TrunklineReplicasMissing
        expr: sum by (job) (trunkline_controller_replicas_missing) > 0 unless on (job) ALERTS{alertname=~"TrunklineDisk(Full|Hangs)"}
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.job }} do not run, though their brokers do."
          action: Look for "replica start failed" in the logs of the brokers.
      - alert: TrunklineArchiveBehind
        expr: max by (job) (trunkline_archive_lag_seconds) > 60
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The changes of the last {{ $value | humanizeDuration }} in {{ $labels.job }} cannot be restored.
          action: Run "trunkline cluster health", which names the cause.
      - alert: TrunklineStandbyBehind
        expr: max by (job) (trunkline_standby_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby {{ $labels.job }} is {{ $value | humanizeDuration }} behind the archive, so a promotion would be slow.
          action: Run "trunkline archive status URL", which shows each standby broker.
      - alert: TrunklineStandbyDown
        expr: last_over_time(trunkline_standby[1d]) == 1 and on (job, instance) up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The standby broker {{ $labels.instance }} of {{ $labels.job }} does not answer.
          action: Start it again. Its log says why it stopped.
      - alert: TrunklineMovesStuck
        expr: max by (job) (trunkline_meta_moves) > 0 unless on (job) ALERTS{alertname="TrunklineBrokerDown"}
        for: 6h
        labels: {severity: info}
        annotations:
          summary: Replicas of {{ $labels.job }} have been moving for more than 6 hours.
          action: Run "trunkline cluster health"; it says what the moves wait for.
      - alert: TrunklineFragileTopics
        expr: max by (job) (trunkline_meta_fragile_topics) > 0 and on (job) max by (job) (trunkline_meta_brokers) >= 3
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} topics of {{ $labels.job }} have fewer than 3 replicas, and stop with one broker."
          action: Run "trunkline topic alter TOPIC --replicas 3" for each that matters.
