# For promtool: each alert on a cause in manifests/components/monitoring/alerts.yaml once with
# series that make it fire and once with series near those that do not.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: IsthmusLagAboveObjective fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0x20'}
      - {series: 'isthmus_link_rpo_seconds{rule="orders", bucket="orders", peer="ams"}', values: '60x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLagAboveObjective", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLagAboveObjective is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0+60x20'}
      - {series: 'isthmus_link_rpo_seconds{rule="orders", bucket="orders", peer="ams"}', values: '60x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLagAboveObjective", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusLagHigh fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0x30'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLagHigh", alertstate="firing"}) or vector(0)'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLagHigh is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0x30'}
      - {series: 'isthmus_link_rpo_seconds{rule="orders", bucket="orders", peer="ams"}', values: '3600x30'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLagHigh", alertstate="firing"}) or vector(0)'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusLinkStuck fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0x30'}
      - {series: 'isthmus_link_versions_total{bucket="orders", peer="ams", op="put", result="applied"}', values: '7x30'}
      - {series: 'isthmus_peer_up{peer="ams"}', values: '1x30'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkStuck", alertstate="firing"}) or vector(0)'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLinkStuck is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{rule="orders", bucket="orders", peer="ams"}', values: '0x30'}
      - {series: 'isthmus_link_versions_total{bucket="orders", peer="ams", op="put", result="applied"}', values: '7+1x30'}
      - {series: 'isthmus_peer_up{peer="ams"}', values: '1x30'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkStuck", alertstate="firing"}) or vector(0)'
        eval_time: 30m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusBacklogGrows fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_backlog_versions{rule="orders", bucket="orders", peer="ams"}', values: '2000+10x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusBacklogGrows", alertstate="firing"}) or vector(0)'
        eval_time: 90m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusBacklogGrows is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_backlog_versions{rule="orders", bucket="orders", peer="ams"}', values: '2000-10x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusBacklogGrows", alertstate="firing"}) or vector(0)'
        eval_time: 90m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusPeerDown fires
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_up{peer="ams"}', values: '1 0x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPeerDown", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusPeerDown is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_up{peer="ams"}', values: '1 0 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPeerDown", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusCertificateExpires fires
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCertificateExpires", alertstate="firing"}) or vector(0)'
        eval_time: 52m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusCertificateExpires fires for a listener of the store
    interval: 1m
    input_series:
      - {series: 'isthmus_store_certificate_issued_timestamp_seconds{site="fra", listener="s3"}', values: '0x90'}
      - {series: 'isthmus_store_certificate_expiry_timestamp_seconds{site="fra", listener="s3"}', values: '3600x90'}
      - {series: 'isthmus_store_certificate_issued_timestamp_seconds{site="fra", listener="api"}', values: '0x90'}
      - {series: 'isthmus_store_certificate_expiry_timestamp_seconds{site="fra", listener="api"}', values: '36000x90'}
    promql_expr_test:
      - expr: 'count by (listener) (ALERTS{alertname="IsthmusCertificateExpires", alertstate="firing"}) or vector(0)'
        eval_time: 52m
        exp_samples: [{labels: '{listener="s3"}', value: 1}, {labels: '{}', value: 0}]
  - name: IsthmusCertificateExpires is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCertificateExpires", alertstate="firing"}) or vector(0)'
        eval_time: 44m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusCertificateExpiresSoon fires
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCertificateExpiresSoon", alertstate="firing"}) or vector(0)'
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusCertificateExpiresSoon fires for a listener of the store
    interval: 1m
    input_series:
      - {series: 'isthmus_store_certificate_issued_timestamp_seconds{site="fra", listener="s3"}', values: '0x90'}
      - {series: 'isthmus_store_certificate_expiry_timestamp_seconds{site="fra", listener="s3"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCertificateExpiresSoon", alertstate="firing"}) or vector(0)'
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusCertificateExpiresSoon is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCertificateExpiresSoon", alertstate="firing"}) or vector(0)'
        eval_time: 52m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusAuthorityExpires fires
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_authority_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_authority_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusAuthorityExpires", alertstate="firing"}) or vector(0)'
        eval_time: 60m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusAuthorityExpires is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_certificate_authority_issued_timestamp_seconds{site="fra"}', values: '0x90'}
      - {series: 'isthmus_certificate_authority_expiry_timestamp_seconds{site="fra"}', values: '3600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusAuthorityExpires", alertstate="firing"}) or vector(0)'
        eval_time: 53m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusPassOverdue fires
    interval: 1m
    input_series:
      - {series: 'isthmus_pass_due_timestamp_seconds{site="fra", pass="scrub"}', values: '600x90'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPassOverdue", alertstate="firing"}) or vector(0)'
        eval_time: 75m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusPassOverdue is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_pass_due_timestamp_seconds{site="fra", pass="scrub"}', values: '600x40 86400x50'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPassOverdue", alertstate="firing"}) or vector(0)'
        eval_time: 75m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusParked fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_parked_versions{rule="orders", bucket="orders", peer="ams", reason="grant"}', values: '0 3x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusParked", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusParked is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_parked_versions{rule="orders", bucket="orders", peer="ams", reason="grant"}', values: '0x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusParked", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNotConsistent fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_consistency{site="fra", rule="r", bucket="b", peer="ams", state="Skipped"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNotConsistent", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNotConsistent is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_consistency{site="fra", rule="r", bucket="b", peer="ams", state="Unordered"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNotConsistent", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusOrderWaiting fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_consistency{site="fra", rule="r", bucket="b", peer="ams", state="Waiting"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusOrderWaiting", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusOrderWaiting is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_consistency{site="fra", rule="r", bucket="b", peer="ams", state="Consistent"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusOrderWaiting", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusRecoverableFull fires
    interval: 1m
    input_series:
      - {series: 'isthmus_bucket_recoverable_used_ratio{site="fra", bucket="b"}', values: '0.95x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRecoverableFull", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusRecoverableFull is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_bucket_recoverable_used_ratio{site="fra", bucket="b"}', values: '0.8x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRecoverableFull", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusMassDelete fires
    interval: 1m
    input_series:
      - {series: 'isthmus_mass_delete_buckets', values: '0 1x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusMassDelete", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusMassDelete is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_mass_delete_buckets', values: '0x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusMassDelete", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusClockAhead fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_clock_ahead_versions{rule="orders", bucket="orders", peer="ams"}', values: '2x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockAhead", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusClockAhead is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_clock_ahead_versions{rule="orders", bucket="orders", peer="ams"}', values: '2 2 0x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockAhead", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDifferences fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_differences_total{rule="orders", bucket="orders", peer="ams"}', values: '0x4 2x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDifferences", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDifferences is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_differences_total{rule="orders", bucket="orders", peer="ams"}', values: '2x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDifferences", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusPurgeVoided fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_purges_voided_total', values: '0x4 1x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPurgeVoided", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusPurgeVoided is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_purges_voided_total', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPurgeVoided", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusLinkWithoutOwner fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="a"}', values: '1 0x5'}
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="b"}', values: '0x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkWithoutOwner", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLinkWithoutOwner is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="a"}', values: '1 0x5'}
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="b"}', values: '0 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkWithoutOwner", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusLinkOwnedTwice fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="a"}', values: '1x5'}
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="b"}', values: '1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkOwnedTwice", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLinkOwnedTwice is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="a"}', values: '1x5'}
      - {series: 'isthmus_link_owned{rule="orders", bucket="orders", peer="ams", pod="b"}', values: '0x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLinkOwnedTwice", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusRulesRejected fires
    interval: 1m
    input_series:
      - {series: 'isthmus_rules{state="rejected"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRulesRejected", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusRulesRejected is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_rules{state="rejected"}', values: '0x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRulesRejected", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDegraded fires
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="fra", reason="Suspended"}', values: '1x20'}
      - {series: 'isthmus_site_degraded{site="fra", reason="Late"}', values: '3x5 _x15'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDegraded", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDegraded is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="fra", reason="Late"}', values: '3x5 _x15'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDegraded", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusQuorumFailures fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_quorum_failures_total{set="0", kind="write"}', values: '0+3x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusQuorumFailures", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusQuorumFailures is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_quorum_failures_total{set="0", kind="write"}', values: '3x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusQuorumFailures", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusFeedIncomplete fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_feed_state{site="fra", rule="orders", bucket="orders", peer="ams", state="incomplete"}', values: '0 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusFeedIncomplete", alertstate="firing"}) or vector(0)'
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusFeedIncomplete is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_feed_state{site="fra", rule="orders", bucket="orders", peer="ams", state="incomplete"}', values: '0 1 0 1 0 0'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusFeedIncomplete", alertstate="firing"}) or vector(0)'
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusConditionalWriteConflict fires
    interval: 1m
    input_series:
      - {series: 'isthmus_conflicts_total{site="fra", bucket="orders", kind="conditional_write"}', values: '0 0 1x8'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusConditionalWriteConflict", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusConditionalWriteConflict is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_conflicts_total{site="fra", bucket="orders", kind="concurrent_put"}', values: '0 0 1x8'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusConditionalWriteConflict", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNoDecidingSite fires
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_conditional_writes_available{site="fra", rule="orders", bucket="orders"}', values: '1 0x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoDecidingSite", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoDecidingSite is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_conditional_writes_available{site="fra", rule="orders", bucket="orders"}', values: '1 0 1x8'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoDecidingSite", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusSitesDiffer fires
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="fra", reason="BucketConflict"}', values: '1x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusSitesDiffer", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusSitesDiffer is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="fra", reason="Suspended"}', values: '1x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusSitesDiffer", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNotSynchronous fires
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_synchronous_available{site="fra", rule="orders", bucket="orders"}', values: '1 0x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNotSynchronous", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNotSynchronous is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_synchronous_available{site="fra", rule="orders", bucket="orders"}', values: '1 0 1x8'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNotSynchronous", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusSynchronousDegraded fires
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_synchronous_degraded{site="fra", rule="orders", bucket="orders"}', values: '0 1x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusSynchronousDegraded", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusSynchronousDegraded is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_rule_synchronous_degraded{site="fra", rule="orders", bucket="orders"}', values: '0 1 0x8'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusSynchronousDegraded", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusCrashed fires
    interval: 1m
    input_series:
      - {series: 'isthmus_process_crashed{site="fra", instance="a"}', values: '0 1 stale'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCrashed", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusCrashed is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_process_crashed{site="fra", instance="a"}', values: '0x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusCrashed", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusScanFailing fires
    interval: 1m
    input_series:
      - {series: 'isthmus_external_scan_failing{site="fra", bucket="orders"}', values: '0 1x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusScanFailing", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusScanFailing is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_external_scan_failing{site="fra", bucket="orders"}', values: '0 1 1 0x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusScanFailing", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusEventsFailing fires
    interval: 1m
    input_series:
      - {series: 'isthmus_external_events_up{site="fra", bucket="orders"}', values: '1 0x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusEventsFailing", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusEventsFailing is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_external_events_up{site="fra", bucket="orders"}', values: '1 0 0 1x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusEventsFailing", alertstate="firing"}) or vector(0)'
        eval_time: 8m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusFeedExpired fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_feed_state{site="fra", rule="orders", bucket="orders", peer="ams", state="expired"}', values: '0 1x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusFeedExpired", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusFeedExpired is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_feed_state{site="fra", rule="orders", bucket="orders", peer="ams", state="expired"}', values: '0x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusFeedExpired", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDriveOffline fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_state{drive="3", state="offline"}', values: '0 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveOffline", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDriveOffline is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_state{drive="3", state="offline"}', values: '0x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveOffline", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusRedundancyReduced fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra", pod="store"}', values: '4 3x40'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra", pod="replicator"}', values: '4 4 3x40'}
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRedundancyReduced", alertstate="firing"}) or vector(0)'
        eval_time: 35m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusRedundancyReduced is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra"}', values: '4x15 3x25'}
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x40'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="ams"}', values: '2x40'}
      - {series: 'isthmus_store_parity_drives{site="ams"}', values: '2x40'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="osl"}', values: '0x40'}
      - {series: 'isthmus_store_parity_drives{site="osl"}', values: '2x40'}
      - {series: 'isthmus_store_lost_versions{site="osl"}', values: '1x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRedundancyReduced", alertstate="firing"}) or vector(0)'
        eval_time: 35m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNoRedundancy fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra"}', values: '4 0x5'}
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x6'}
      - {series: 'isthmus_store_lost_versions{site="fra"}', values: '0x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoRedundancy", alertstate="firing"}) or vector(0)'
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoRedundancy is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra"}', values: '1x6'}
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x6'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="ams"}', values: '0x6'}
      - {series: 'isthmus_store_parity_drives{site="ams"}', values: '0x6'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="osl"}', values: '0x6'}
      - {series: 'isthmus_store_parity_drives{site="osl"}', values: '2x6'}
      - {series: 'isthmus_store_lost_versions{site="osl"}', values: '1x6'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoRedundancy", alertstate="firing"}) or vector(0)'
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusRedundancyUnknown fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x25'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra"}', values: '4 stale'}
      - {series: 'isthmus_site_degraded{site="ams", reason="RedundancyUnknown"}', values: '1x25'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRedundancyUnknown", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 2}]
  - name: IsthmusRedundancyUnknown is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_parity_drives{site="fra"}', values: '4x25'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra"}', values: '_x10 4x15'}
      - {series: 'isthmus_site_degraded{site="ams", reason="PeerDown"}', values: '1x25'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusRedundancyUnknown", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusVersionsLost fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_lost_versions{site="fra"}', values: '0 16x3'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusVersionsLost", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusVersionsLost is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_lost_versions{site="fra"}', values: '16 0x3'}
      - {series: 'isthmus_store_damaged_versions{site="fra"}', values: '5x4'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusVersionsLost", alertstate="firing"}) or vector(0)'
        eval_time: 2m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDriveSlow fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_slow{site="fra", drive="3"}', values: '0 1x15'}
      - {series: 'isthmus_store_drive_slow{site="fra", drive="4"}', values: '0x16'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveSlow", alertstate="firing"}) or vector(0)'
        eval_time: 13m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDriveSlow is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_slow{site="fra", drive="3"}', values: '1x5 0 1x9'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveSlow", alertstate="firing"}) or vector(0)'
        eval_time: 13m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDataDamaged fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_scrub_repairs_total{site="fra", result="failed"}', values: '0 0 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDataDamaged", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDataDamaged is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_scrub_repairs_total{site="fra", result="mended"}', values: '0 0 1x5'}
      - {series: 'isthmus_store_scrub_repairs_total{site="fra", result="failed"}', values: '3x7'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDataDamaged", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDriveFull fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{drive="3"}', values: '100000000000-200000000x360'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveFull", alertstate="firing"}) or vector(0)'
        eval_time: 6h
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDriveFull is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{drive="3"}', values: '100000000000-20000000x360'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveFull", alertstate="firing"}) or vector(0)'
        eval_time: 6h
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusJournalFull fires
    interval: 1m
    input_series:
      - {series: 'isthmus_journal_free_bytes{site="fra"}', values: '100000000000-200000000x360'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusJournalFull", alertstate="firing"}) or vector(0)'
        eval_time: 6h
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusJournalFull is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_journal_free_bytes{site="fra"}', values: '100000000000-20000000x360'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusJournalFull", alertstate="firing"}) or vector(0)'
        eval_time: 6h
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusApiServerUnwatched fires
    interval: 1m
    input_series:
      - {series: 'isthmus_kube_up', values: '0x15'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusApiServerUnwatched", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusApiServerUnwatched is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_kube_up', values: '0 0 1x15'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusApiServerUnwatched", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDrillOverdue fires
    interval: 1m
    input_series:
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="pass"}', values: '-7776000x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrillOverdue", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDrillOverdue is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="pass"}', values: '-7775000x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrillOverdue", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusMetricsAbsent fires
    interval: 1m
    input_series:
      - {series: 'other', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusMetricsAbsent", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusMetricsAbsent is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_rules{state="accepted"}', values: '2x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusMetricsAbsent", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusClockOff fires
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_clock_offset_seconds{site="fra", peer="ams"}', values: '-0.6x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockOff", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusClockOff is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_clock_offset_seconds{site="fra", peer="ams"}', values: '-0.4x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockOff", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusClockFarOff fires
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_clock_offset_seconds{site="fra", peer="ams"}', values: '6x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockFarOff", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusClockFarOff is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_peer_clock_offset_seconds{site="fra", peer="ams"}', values: '4x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusClockFarOff", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusPeerAwayLong fires
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{site="fra", rule="orders", bucket="orders", peer="ams"}', values: '-1728000x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPeerAwayLong", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusPeerAwayLong is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_link_oldest_pending_timestamp_seconds{site="fra", rule="orders", bucket="orders", peer="ams"}', values: '-1600000x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPeerAwayLong", alertstate="firing"}) or vector(0)'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNoLeader fires
    interval: 1m
    input_series:
      - {series: 'isthmus_leader{site="fra", pod="a"}', values: '0x10'}
      - {series: 'isthmus_leader{site="fra", pod="b"}', values: '0x10'}
      - {series: 'isthmus_kube_up{site="fra", pod="a"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoLeader", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoLeader is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_leader{site="fra", pod="a"}', values: '0x10'}
      - {series: 'isthmus_leader{site="fra", pod="b"}', values: '1x10'}
      - {series: 'isthmus_kube_up{site="fra", pod="a"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoLeader", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusTwoLeaders fires
    interval: 1m
    input_series:
      - {series: 'isthmus_leader{site="fra", pod="a"}', values: '1x10'}
      - {series: 'isthmus_leader{site="fra", pod="b"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTwoLeaders", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusTwoLeaders is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_leader{site="fra", pod="a"}', values: '1x10'}
      - {series: 'isthmus_leader{site="fra", pod="b"}', values: '0x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTwoLeaders", alertstate="firing"}) or vector(0)'
        eval_time: 10m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNoActiveSite fires
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="active"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoActiveSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoActiveSite fires while the active site waits
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_role{site="fra", group="site", role="unconfirmed"}', values: '1x20'}
      - {series: 'isthmus_failover_member_up{site="fra", group="site", peer="ams", role="standby"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoActiveSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoActiveSite is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="waw", role="standby"}', values: '0x20'}
      - {series: 'isthmus_failover_role{site="ams", group="site", role="unconfirmed"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoActiveSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusNoActiveSite fires while the active site resyncs
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_writable{site="fra", group="site"}', values: '0x20'}
      - {series: 'isthmus_failover_member_up{site="fra", group="site", peer="ams", role="standby"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoActiveSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusNoActiveSite is silent while another active site has the clients
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_writable{site="fra", group="site"}', values: '1x20'}
      - {series: 'isthmus_failover_member_up{site="fra", group="site", peer="ams", role="standby"}', values: '1x20'}
      - {series: 'isthmus_failover_role{site="fra", group="site", role="unconfirmed"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusNoActiveSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDuplicateSite fires
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="ams", reason="DuplicateSite"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDuplicateSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDuplicateSite is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="ams", reason="DuplicateSite"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDuplicateSite", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusTwoActiveSites fires
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_role{site="fra", group="site", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_role{site="ams", group="site", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="standby"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTwoActiveSites", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusTwoActiveSites is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_role{site="fra", group="site", role="active"}', values: '0x20'}
      - {series: 'isthmus_failover_role{site="ams", group="site", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="standby"}', values: '1x20'}
      - {series: 'isthmus_failover_role{site="waw", group="site", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_role{site="nyc", group="site", role="active"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTwoActiveSites", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusStandbyBehind fires
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_received_until_timestamp_seconds{site="ams", group="site"}', values: '0x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusStandbyBehind", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusStandbyBehind fires if the time is unknown
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="active"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusStandbyBehind", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusStandbyBehind is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_member_up{site="ams", group="site", peer="fra", role="active"}', values: '1x20'}
      - {series: 'isthmus_failover_received_until_timestamp_seconds{site="ams", group="site"}', values: '0+60x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusStandbyBehind", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusLateWrites fires
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_late_writes{site="ams", group="site"}', values: '3x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLateWrites", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusLateWrites is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_failover_late_writes{site="ams", group="site"}', values: '3x10 0x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusLateWrites", alertstate="firing"}) or vector(0)'
        eval_time: 15m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDrillFailed fires
    interval: 1m
    input_series:
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="fail"}', values: '200x5'}
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="pass"}', values: '100x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrillFailed", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDrillFailed is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="fail"}', values: '100x5'}
      - {series: 'isthmus_drill_last_timestamp_seconds{site="fra", peer="ams", type="partition", result="pass"}', values: '200x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrillFailed", alertstate="firing"}) or vector(0)'
        eval_time: 5m
        exp_samples: [{labels: '{}', value: 0}]
