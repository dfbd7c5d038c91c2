# Alerts on the replication SLO and on its causes. Each has a section in docs/operations/alerts.md and tests in tests/monitoring.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {name: isthmus, namespace: isthmus, labels: {release: kube-prometheus-stack}}
spec:
  groups:
    - name: isthmus-objective
      rules:
        - alert: IsthmusBudgetBurnsFast
          expr: >-
            (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[1h])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[1h])), 1e-9)) > 14.4 * 0.001 and (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[5m])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[5m])), 1e-9)) > 14.4 * 0.001 and sum(increase(isthmus_link_slo_versions_total[1h])) >= 100
          labels: {severity: critical}
          annotations: {summary: "Replication is slow: the 30-day error budget is burning at over 14.4 times the sustainable rate", runbook: docs/operations/alerts.md#isthmusbudgetburns}
        - alert: IsthmusBudgetBurns
          expr: >-
            (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[6h])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[6h])), 1e-9)) > 6 * 0.001 and (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[30m])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[30m])), 1e-9)) > 6 * 0.001 and sum(increase(isthmus_link_slo_versions_total[6h])) >= 100
          labels: {severity: critical}
          annotations: {summary: "Replication is slow: the 30-day error budget is burning at over 6 times the sustainable rate", runbook: docs/operations/alerts.md#isthmusbudgetburns}
        - alert: IsthmusBudgetBurnsSlowly
          expr: >-
            (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[24h])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[24h])), 1e-9)) > 3 * 0.001 and (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[2h])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[2h])), 1e-9)) > 3 * 0.001 and sum(increase(isthmus_link_slo_versions_total[24h])) >= 100
          labels: {severity: warning}
          annotations: {summary: "Replication is slow: the 30-day error budget is burning at over 3 times the sustainable rate", runbook: docs/operations/alerts.md#isthmusbudgetburns}
        - alert: IsthmusBudgetWillNotLast
          expr: >-
            (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[3d])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[3d])), 1e-9)) > 1 * 0.001 and (sum(rate(isthmus_link_slo_versions_total{outcome="late"}[6h])) / clamp_min(sum(rate(isthmus_link_slo_versions_total[6h])), 1e-9)) > 1 * 0.001 and sum(increase(isthmus_link_slo_versions_total[3d])) >= 100
          labels: {severity: warning}
          annotations: {summary: "Replication is slow: at this rate the 30-day error budget will run out", runbook: docs/operations/alerts.md#isthmusbudgetburns}
    - name: isthmus-causes
      rules:
        - alert: IsthmusLagAboveObjective
          expr: >-
            max by (site, rule, bucket, peer) (time() - isthmus_link_oldest_pending_timestamp_seconds) > on (site, rule, bucket, peer) max by (site, rule, bucket, peer) (isthmus_link_rpo_seconds)
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Replication lag of rule {{ $labels.rule }} to {{ $labels.peer }} exceeds its recovery point objective", runbook: docs/operations/alerts.md#isthmuslaghigh}
        - alert: IsthmusLagHigh
          expr: >-
            time() - isthmus_link_oldest_pending_timestamp_seconds > 900 unless on (site, rule, bucket, peer) isthmus_link_rpo_seconds
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "Replication lag of rule {{ $labels.rule }} to {{ $labels.peer }} exceeds 15 minutes", runbook: docs/operations/alerts.md#isthmuslaghigh}
        - alert: IsthmusLinkStuck
          expr: >-
            time() - isthmus_link_oldest_pending_timestamp_seconds > 900 and on (site, bucket, peer) sum by (site, bucket, peer) (rate(isthmus_link_versions_total[5m])) == 0 and on (site, peer) isthmus_peer_up == 1
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Rule {{ $labels.rule }} is not replicating to {{ $labels.peer }}, although the peer is reachable", runbook: docs/operations/alerts.md#isthmuslinkstuck}
        - alert: IsthmusBacklogGrows
          expr: >-
            deriv(isthmus_link_backlog_versions[30m]) > 0 and isthmus_link_backlog_versions > 1000
          for: 30m
          labels: {severity: warning}
          annotations: {summary: "The backlog of rule {{ $labels.rule }} to {{ $labels.peer }} has been growing for 30 minutes", runbook: docs/operations/alerts.md#isthmusbackloggrows}
        - alert: IsthmusPeerDown
          expr: >-
            isthmus_peer_up == 0
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Peer {{ $labels.peer }} cannot be reached", runbook: docs/operations/alerts.md#isthmuspeerdown}
        - alert: IsthmusCertificateExpires
          expr: >-
            isthmus_certificate_expiry_timestamp_seconds - time()
            < (isthmus_certificate_expiry_timestamp_seconds - isthmus_certificate_issued_timestamp_seconds) / 4
            or isthmus_store_certificate_expiry_timestamp_seconds - time()
            < (isthmus_store_certificate_expiry_timestamp_seconds - isthmus_store_certificate_issued_timestamp_seconds) / 4
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "The certificate of the {{ with $labels.listener }}{{ . }}{{ else }}peer{{ end }} listener of {{ $labels.site }} was not renewed", runbook: docs/operations/alerts.md#isthmuscertificateexpires}
        - alert: IsthmusCertificateExpiresSoon
          expr: >-
            isthmus_certificate_expiry_timestamp_seconds - time()
            < (isthmus_certificate_expiry_timestamp_seconds - isthmus_certificate_issued_timestamp_seconds) / 10
            or isthmus_store_certificate_expiry_timestamp_seconds - time()
            < (isthmus_store_certificate_expiry_timestamp_seconds - isthmus_store_certificate_issued_timestamp_seconds) / 10
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "The certificate of the {{ with $labels.listener }}{{ . }}{{ else }}peer{{ end }} listener of {{ $labels.site }} expires soon", runbook: docs/operations/alerts.md#isthmuscertificateexpires}
        - alert: IsthmusAuthorityExpires
          expr: >-
            isthmus_certificate_authority_expiry_timestamp_seconds - time()
            < (isthmus_certificate_authority_expiry_timestamp_seconds - isthmus_certificate_authority_issued_timestamp_seconds) / 10
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "A CA that site {{ $labels.site }} trusts expires soon and has no replacement", runbook: docs/operations/alerts.md#isthmusauthorityexpires}
        - alert: IsthmusPassOverdue
          expr: >-
            isthmus_pass_due_timestamp_seconds < time()
          for: 1h
          labels: {severity: warning}
          annotations: {summary: "The {{ $labels.pass }} pass of site {{ $labels.site }} cannot keep up", runbook: docs/operations/alerts.md#isthmuspassoverdue}
        - alert: IsthmusParked
          expr: >-
            isthmus_link_parked_versions > 0
          labels: {severity: warning}
          annotations: {summary: "Versions of rule {{ $labels.rule }} to {{ $labels.peer }} are parked and need a manual retry; reason: {{ $labels.reason }}", runbook: docs/operations/alerts.md#isthmusparked}
        - alert: IsthmusMassDelete
          expr: >-
            isthmus_mass_delete_buckets > 0
          labels: {severity: critical}
          annotations: {summary: "Much of a bucket was deleted within the last hour", runbook: docs/operations/alerts.md#isthmusmassdelete}
        - alert: IsthmusNotConsistent
          expr: >-
            max by (site, rule, bucket, peer) (isthmus_link_consistency{state=~"Settling|Resync|OlderStore|Skipped"}) > 0
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "Applications may be unable to open the replica of {{ $labels.bucket }} at {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmusnotconsistent}
        - alert: IsthmusOrderWaiting
          expr: >-
            max by (site, rule, bucket, peer) (isthmus_link_consistency{state="Waiting"}) > 0
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "One version holds back the later changes of {{ $labels.bucket }} to {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmusnotconsistent}
        - alert: IsthmusRecoverableFull
          expr: >-
            max by (site, bucket) (isthmus_bucket_recoverable_used_ratio) > 0.9
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "Bucket {{ $labels.bucket }} at site {{ $labels.site }} has used over 90% of its limit for recoverable data", runbook: docs/operations/alerts.md#isthmusrecoverablefull}
        - alert: IsthmusClockAhead
          expr: >-
            isthmus_link_clock_ahead_versions > 0
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "Versions of rule {{ $labels.rule }} are waiting because their timestamps are ahead of the clock at {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmusclockahead}
        - alert: IsthmusClockOff
          expr: >-
            abs(isthmus_peer_clock_offset_seconds) > 0.5
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "The clocks of {{ $labels.site }} and {{ $labels.peer }} are {{ $value | humanizeDuration }} apart", runbook: docs/operations/alerts.md#isthmusclockoff}
        - alert: IsthmusClockFarOff
          expr: >-
            abs(isthmus_peer_clock_offset_seconds) > 5
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "The clocks of {{ $labels.site }} and {{ $labels.peer }} are {{ $value | humanizeDuration }} apart", runbook: docs/operations/alerts.md#isthmusclockoff}
        - alert: IsthmusPeerAwayLong
          expr: >-
            max by (site, peer) (time() - isthmus_link_oldest_pending_timestamp_seconds) > 20 * 86400
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Replication from {{ $labels.site }} to {{ $labels.peer }} is more than 20 days behind", runbook: docs/operations/alerts.md#isthmuspeerawaylong}
        - alert: IsthmusDifferences
          expr: >-
            increase(isthmus_link_differences_total[1h]) > 0
          labels: {severity: critical}
          annotations: {summary: "Verification of rule {{ $labels.rule }} found missing or different versions at {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmusdifferences}
        - alert: IsthmusPurgeVoided
          expr: >-
            increase(isthmus_store_purges_voided_total[1h]) > 0
          labels: {severity: warning}
          annotations: {summary: "A permanent delete was overridden by a retention period or legal hold set concurrently at another site", runbook: docs/operations/alerts.md#isthmuspurgevoided}
        - alert: IsthmusConditionalWriteConflict
          expr: >-
            sum by (site, bucket) (increase(isthmus_conflicts_total{kind="conditional_write"}[1h])) > 0
          labels: {severity: critical}
          annotations: {summary: "Conditional writes to one key of bucket {{ $labels.bucket }} succeeded at two sites, so a commit or lock may be lost; see isthmus rule conflicts", runbook: docs/operations/alerts.md#isthmusconditionalwriteconflict}
        - alert: IsthmusNoDecidingSite
          expr: >-
            max by (site, rule, bucket) (isthmus_rule_conditional_writes_available) == 0
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Conditional writes of rule {{ $labels.rule }} get 503 at site {{ $labels.site }}", runbook: docs/operations/alerts.md#isthmusnodecidingsite}
        - alert: IsthmusSitesDiffer
          expr: >-
            max by (site, reason) (isthmus_site_degraded{reason=~"MemberNotReady|MembersDiffer|BucketConflict|BucketsPending|AccountsLate"}) > 0
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Buckets, settings or accounts of site {{ $labels.site }} differ from a peer's: {{ $labels.reason }}", runbook: docs/operations/alerts.md#isthmussitesdiffer}
        - alert: IsthmusNotSynchronous
          expr: >-
            max by (site, rule, bucket) (isthmus_rule_synchronous_available) == 0
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Rule {{ $labels.rule }} cannot replicate synchronously, so its writes fail or continue asynchronously", runbook: docs/operations/alerts.md#isthmusnotsynchronous}
        - alert: IsthmusSynchronousDegraded
          expr: >-
            max by (site, rule, bucket) (isthmus_rule_synchronous_degraded) == 1
          labels: {severity: warning}
          annotations: {summary: "Synchronous rule {{ $labels.rule }} has acknowledged writes that its peers do not have", runbook: docs/operations/alerts.md#isthmussynchronousdegraded}
        - alert: IsthmusLinkWithoutOwner
          expr: >-
            sum by (site, rule, bucket, peer) (isthmus_link_owned) == 0
            or label_replace(sum by (site, peer) (isthmus_peer_links_owned) < max by (site, peer) (isthmus_peer_links), "rule", "*", "", "")
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "No replicator owns the link of rule {{ $labels.rule }} to {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmuslinkwithoutowner}
        - alert: IsthmusLinkOwnedTwice
          expr: >-
            sum by (site, rule, bucket, peer) (isthmus_link_owned) > 1
            or label_replace(sum by (site, peer) (isthmus_peer_links_owned) > max by (site, peer) (isthmus_peer_links), "rule", "*", "", "")
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "More than one replicator claims the link of rule {{ $labels.rule }} to {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmuslinkownedtwice}
        - alert: IsthmusRulesRejected
          expr: >-
            isthmus_rules{state="rejected"} > 0
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "{{ $value }} resources failed validation and were not applied", runbook: docs/operations/alerts.md#isthmusrulesrejected}
        - alert: IsthmusQuorumFailures
          # Failures that end with the election of a new primary need no action.
          expr: >-
            sum by (site, set, kind) (rate(isthmus_store_quorum_failures_total[5m])) > 0
            unless (sum by (site, set, kind) (rate(isthmus_store_quorum_failures_total[1m])) == 0
            and on (site) changes(isthmus_store_term[6m]) > 0)
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Requests are failing because too few drives are available to {{ $labels.kind }}", runbook: docs/operations/alerts.md#isthmusquorumfailures}
        - alert: IsthmusFeedIncomplete
          expr: >-
            max by (site, bucket) (isthmus_link_feed_state{state="incomplete"}) == 1
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "The change feed of bucket {{ $labels.bucket }} at site {{ $labels.site }} is unavailable", runbook: docs/operations/alerts.md#isthmusfeedincomplete}
        - alert: IsthmusFeedExpired
          expr: >-
            max by (site, bucket, peer) (isthmus_link_feed_state{state="expired"}) == 1
          labels: {severity: warning}
          annotations: {summary: "The change feed cursor of bucket {{ $labels.bucket }} expired, so every key is being compared with {{ $labels.peer }}", runbook: docs/operations/alerts.md#isthmusfeedexpired}
        - alert: IsthmusScanFailing
          expr: >-
            max by (site, peer, bucket) (isthmus_external_scan_failing) == 1
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Site {{ $labels.site }} cannot scan the external bucket {{ $labels.bucket }}, so its lag is unknown", runbook: docs/operations/alerts.md#isthmusscanfailing}
        - alert: IsthmusEventsFailing
          expr: >-
            min by (site, peer, bucket) (isthmus_external_events_up) == 0
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "Site {{ $labels.site }} receives no events of the external bucket {{ $labels.bucket }}, so changes wait for a scan", runbook: docs/operations/alerts.md#isthmuseventsfailing}
        - alert: IsthmusDriveOffline
          expr: >-
            isthmus_store_drive_state{state="offline"} == 1
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Drive {{ $labels.drive }} is offline", runbook: docs/operations/alerts.md#isthmusdriveoffline}
        - alert: IsthmusRedundancyReduced
          expr: >-
            min by (site) (isthmus_store_tolerated_drive_failures) < max by (site) (isthmus_store_parity_drives)
            unless max by (site) (isthmus_store_lost_versions) > 0
          for: 30m
          labels: {severity: warning}
          annotations: {summary: "Redundancy at site {{ $labels.site }} is reduced; drives that may still fail: {{ $value }}", runbook: docs/operations/alerts.md#isthmusredundancyreduced}
        - alert: IsthmusNoRedundancy
          expr: >-
            min by (site) (isthmus_store_tolerated_drive_failures) == 0 and max by (site) (isthmus_store_parity_drives) > 0
            unless max by (site) (isthmus_store_lost_versions) > 0
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "One more drive failure at site {{ $labels.site }} can lose data", runbook: docs/operations/alerts.md#isthmusnoredundancy}
        - alert: IsthmusRedundancyUnknown
          expr: >-
            max by (site) (isthmus_store_parity_drives or isthmus_store_has_primary or isthmus_site_degraded{reason=~"RedundancyUnknown|StoreUnreachable"})
            unless max by (site) (isthmus_store_tolerated_drive_failures or isthmus_external_scan_failing{peer=""})
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "It is unknown how many drives may fail at site {{ $labels.site }}", runbook: docs/operations/alerts.md#isthmusredundancyunknown}
        - alert: IsthmusVersionsLost
          expr: >-
            max by (site) (isthmus_store_lost_versions) > 0
          labels: {severity: critical}
          annotations: {summary: "The drives of site {{ $labels.site }} cannot reconstruct {{ $value }} versions", runbook: docs/operations/alerts.md#isthmusversionslost}
        - alert: IsthmusDriveSlow
          expr: >-
            max by (site, drive) (isthmus_store_drive_slow) == 1
          for: 10m
          labels: {severity: warning}
          annotations: {summary: "Drive {{ $labels.drive }} at site {{ $labels.site }} is slow", runbook: docs/operations/alerts.md#isthmusdriveslow}
        - alert: IsthmusDataDamaged
          expr: >-
            increase(isthmus_store_scrub_repairs_total{result="failed"}[1h]) > 0
          labels: {severity: critical}
          annotations: {summary: "Corrupt data at site {{ $labels.site }} cannot be repaired: too few intact shards remain", runbook: docs/operations/alerts.md#isthmusdatadamaged}
        - alert: IsthmusDriveFull
          # The subquery joins a drive's history across changes of the primary. One pool may fill while others have room.
          expr: >-
            predict_linear((min by (namespace, job, site, drive) (isthmus_store_drive_free_bytes))[6h:1m], 4 * 3600) < 0
            unless on (site) (count by (site) (min by (site, pool) (isthmus_store_pool_free_bytes)) > 1
            and predict_linear((sum by (site) (min by (site, pool) (isthmus_store_pool_free_bytes)))[6h:1m], 4 * 3600) > 0)
          labels: {severity: warning}
          annotations: {summary: "Drive {{ $labels.drive }} is predicted to be full within 4 hours", runbook: docs/operations/alerts.md#isthmusdrivefull}
        - alert: IsthmusStoreFillingUp
          expr: >-
            min by (site) (isthmus_store_until_full_seconds) < 14 * 86400
          for: 1h
          labels: {severity: warning}
          annotations: {summary: "The store of site {{ $labels.site }} will be full in {{ $value | humanizeDuration }} at the current rate", runbook: docs/operations/alerts.md#isthmusstorefillingup}
        - alert: IsthmusDrainStalled
          expr: >-
            max by (site, pool) (isthmus_store_drain_left_versions) >= max by (site, pool) (isthmus_store_drain_left_versions offset 1h)
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "The drain of pool {{ $labels.pool }} at site {{ $labels.site }} has made no progress for an hour", runbook: docs/operations/alerts.md#isthmusdrainstalled}
        - alert: IsthmusPoolMissing
          expr: >-
            max by (site) (isthmus_store_pool_missing) == 1
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "The store of site {{ $labels.site }} refuses all requests because a pool is missing", runbook: docs/operations/alerts.md#isthmuspoolmissing}
        - alert: IsthmusJournalFull
          expr: >-
            predict_linear(isthmus_journal_free_bytes[6h], 4 * 3600) < 0
          labels: {severity: warning}
          annotations: {summary: "The journal volume of site {{ $labels.site }} is predicted to be full within 4 hours", runbook: docs/operations/alerts.md#isthmusjournalfull}
        - alert: IsthmusApiServerUnwatched
          expr: >-
            isthmus_kube_up == 0
          for: 10m
          labels: {severity: info}
          annotations: {summary: "Cannot watch the Kubernetes API server; replication continues, but resource changes are not applied", runbook: docs/operations/alerts.md#isthmusapiserverunwatched}
        - alert: IsthmusNoLeader
          expr: >-
            max by (site) (isthmus_leader) == 0 and on (site) max by (site) (isthmus_kube_up) == 1
          for: 2m
          labels: {severity: warning}
          annotations: {summary: "Site {{ $labels.site }} has no leader: resource status is not updated, and jobs and drills do not start", runbook: docs/operations/alerts.md#isthmusnoleader}
        - alert: IsthmusTwoLeaders
          expr: >-
            sum by (site) (isthmus_leader) > 1
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "{{ $value }} replicators of site {{ $labels.site }} claim to be the leader", runbook: docs/operations/alerts.md#isthmustwoleaders}
        - alert: IsthmusNoActiveSite
          expr: >-
            max by (site, group) (isthmus_failover_writable) == 0
            or ((max by (site, group) (isthmus_failover_member_up{role="active"}) == 0
            or (min by (site, group) (isthmus_failover_role{role="unconfirmed"}) == 1
            and on (site, group) isthmus_failover_member_up))
            unless on (site, group) isthmus_failover_writable)
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "Site {{ $labels.site }} knows of no site that accepts the writes of failover group {{ $labels.group }}", runbook: docs/operations/alerts.md#isthmusnoactivesite}
        - alert: IsthmusTwoActiveSites
          expr: >-
            max by (site, group) (isthmus_failover_role{role="active"}) == 1
            and on (site, group) label_replace(
            isthmus_failover_member_up{role="standby"} and on (site, group) isthmus_failover_role{role="active"} == 1,
            "site", "$1", "peer", "(.*)")
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "Site {{ $labels.site }} accepts writes, but another active site of failover group {{ $labels.group }} takes it for a standby", runbook: docs/operations/alerts.md#isthmustwoactivesites}
        - alert: IsthmusDuplicateSite
          expr: >-
            max by (site) (isthmus_site_degraded{reason="DuplicateSite"}) > 0
          labels: {severity: critical}
          annotations: {summary: "Site {{ $labels.site }} or one of its peers runs twice", runbook: docs/operations/alerts.md#isthmusduplicatesite}
        - alert: IsthmusStandbyBehind
          expr: >-
            max by (site, group) (isthmus_failover_member_up{role="active"}) == 1
            unless on (site, group) time() - isthmus_failover_received_until_timestamp_seconds < 60
          for: 10m
          labels: {severity: warning}
          annotations: {summary: "Standby {{ $labels.site }} of failover group {{ $labels.group }} is over a minute behind, or cannot tell", runbook: docs/operations/alerts.md#isthmusstandbybehind}
        - alert: IsthmusLateWrites
          expr: max by (site, group) (isthmus_failover_late_writes) > 0
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "Failover group {{ $labels.group }} at {{ $labels.site }} has acknowledged writes that wait to be accepted or dismissed", runbook: docs/operations/alerts.md#isthmuslatewrites}
        - alert: IsthmusDrillFailed
          expr: >-
            max by (site, peer, type) (isthmus_drill_last_timestamp_seconds{result="fail"})
            > max by (site, peer, type) (isthmus_drill_last_timestamp_seconds{result="pass"})
            or max by (site, peer, type) (isthmus_drill_last_timestamp_seconds{result="fail"})
            unless max by (site, peer, type) (isthmus_drill_last_timestamp_seconds{result="pass"})
          labels: {severity: warning}
          annotations: {summary: "The last drill ({{ $labels.type }}) of {{ $labels.site }} with {{ $labels.peer }} failed", runbook: docs/operations/alerts.md#isthmusdrillfailed}
        - alert: IsthmusDrillOverdue
          expr: >-
            time() - max by (site, peer) (isthmus_drill_last_timestamp_seconds{result="pass"}) > 90 * 86400
          for: 5m
          labels: {severity: warning}
          annotations: {summary: "Site {{ $labels.site }} has not passed a failover drill with {{ $labels.peer }} in 90 days", runbook: docs/operations/alerts.md#isthmusdrilloverdue}
        - alert: IsthmusCrashed
          # A process that keeps crashing is scraped only now and then.
          expr: >-
            max by (site, instance) (max_over_time(isthmus_process_crashed[10m])) == 1
          labels: {severity: warning}
          annotations: {summary: "A failed task has ended a process of site {{ $labels.site }}", runbook: docs/operations/alerts.md#isthmuscrashed}
        - alert: IsthmusDegraded
          expr: >-
            max by (site, reason) (isthmus_site_degraded) > 0
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "Site {{ $labels.site }} is degraded: {{ $labels.reason }}", runbook: docs/operations/alerts.md#isthmusdegraded}
        - alert: IsthmusMetricsAbsent
          expr: >-
            absent(isthmus_rules)
          for: 5m
          labels: {severity: critical}
          annotations: {summary: "Prometheus is not receiving metrics from any replicator", runbook: docs/operations/alerts.md#isthmusmetricsabsent}
    - name: isthmus-nodes
      rules:
        - alert: IsthmusNoPrimary
          # If all nodes are down, only the replicator is left to report it.
          expr: >-
            max by (site) (isthmus_store_has_primary) == 0
            or max by (site) (isthmus_site_degraded{reason=~"NoPrimary|StoreUnreachable"}) > 0
            and on (site) last_over_time(isthmus_store_has_primary[1d]) unless on (site) isthmus_store_has_primary
          for: 1m
          labels: {severity: critical}
          annotations: {summary: "The store of site {{ $labels.site }} has no primary, so writes fail", runbook: docs/operations/alerts.md#isthmusnoprimary}
        - alert: IsthmusNodeDown
          # A node that is cut off from a working primary sees healthy members as down, so its reports are ignored.
          expr: >-
            max by (site, member) (isthmus_store_node_role{role=~"down|refused"} unless on (site, instance)
            (isthmus_store_has_primary < on (site) group_left max by (site) (isthmus_store_has_primary))) == 1
          for: 2m
          labels: {severity: critical}
          annotations: {summary: "Store node {{ $labels.member }} at site {{ $labels.site }} is down, or refused by the other nodes", runbook: docs/operations/alerts.md#isthmusnodedown}
        - alert: IsthmusFrequentElections
          # A rolling restart causes at most one election for each of the five candidates.
          expr: >-
            changes((max by (site) (isthmus_store_term) > 0)[30m:15s]) > 5
          labels: {severity: warning}
          annotations: {summary: "The store of site {{ $labels.site }} has elected a primary {{ $value }} times in 30 minutes", runbook: docs/operations/alerts.md#isthmusfrequentelections}
        - alert: IsthmusNodeMetricsAbsent
          expr: >-
            sum by (site) (max by (site, member) (isthmus_store_node_role{role=~"primary|follower"}))
            > count by (site) (isthmus_store_has_primary)
          for: 10m
          labels: {severity: warning}
          annotations: {summary: "Prometheus does not scrape every running store node of site {{ $labels.site }}", runbook: docs/operations/alerts.md#isthmusnodemetricsabsent}
    - name: isthmus-teams
      rules:
        - alert: IsthmusTeamNotReady
          expr: max by (site, team) (isthmus_team_resources_not_ready) > 0
          for: 30m
          labels: {severity: warning}
          annotations: {summary: "A Bucket or BucketAccess of {{ $labels.team }} at site {{ $labels.site }} is not Ready", runbook: docs/operations/alerts.md#isthmusteams}
        - alert: IsthmusTeamNotReplicated
          expr: max by (site, team, class) (isthmus_team_unreplicated_buckets) > 0
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "A bucket of {{ $labels.team }} at site {{ $labels.site }} does not replicate as its class requires", runbook: docs/operations/alerts.md#isthmusteams}
        - alert: IsthmusTeamQuotaFilling
          # Without a limit for the namespace, some buckets may have no quota, and the two sums cannot be compared.
          expr: >-
            max by (site, team, class) (isthmus_team_used_bytes) > 0.9 * max by (site, team, class) (isthmus_team_allocated_bytes)
            and on (site, team, class) isthmus_team_quota_bytes
          for: 15m
          labels: {severity: warning}
          annotations: {summary: "The buckets of {{ $labels.team }} at site {{ $labels.site }} have used over 90% of their quotas", runbook: docs/operations/alerts.md#isthmusteams}
