# For promtool: the alerts of manifests/components/monitoring/alerts.yaml with a store on several nodes.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: IsthmusNoPrimary fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1 0x3'}
      - {series: 'isthmus_store_has_primary{site="fra", instance="b"}', values: '1 0x3'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNoPrimary", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusNoPrimary fires when all nodes are down
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1 stale'}
      - {series: 'isthmus_site_degraded{site="fra", instance="replicator", reason="StoreUnreachable"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNoPrimary", alertstate="firing"})'
        eval_time: 10m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusNoPrimary is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x3'}
      - {series: 'isthmus_store_has_primary{site="fra", instance="b"}', values: '0x3'}
      - {series: 'isthmus_site_degraded{site="fra", instance="replicator", reason="StoreUnreachable"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNoPrimary", alertstate="firing"})'
        eval_time: 3m
        exp_samples: []
  - name: IsthmusNoPrimary is silent for a store on one machine
    interval: 1m
    input_series:
      - {series: 'isthmus_site_degraded{site="fra", instance="replicator", reason="StoreUnreachable"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNoPrimary", alertstate="firing"})'
        eval_time: 3m
        exp_samples: []
  - name: IsthmusNodeDown fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '0x3'}
      - {series: 'isthmus_store_has_primary{site="fra", instance="b"}', values: '0x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="c", role="down"}', values: '1x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="b", member="c", role="down"}', values: '1x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="d", role="refused"}', values: '1x3'}
    promql_expr_test:
      - expr: 'count by (member) (ALERTS{alertname="IsthmusNodeDown", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{member="c"}', value: 1}, {labels: '{member="d"}', value: 1}]
  - name: IsthmusNodeDown fires only for the node that is cut off
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x3'}
      - {series: 'isthmus_store_has_primary{site="fra", instance="b"}', values: '0x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="b", role="down"}', values: '1x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="b", member="a", role="down"}', values: '1x3'}
    promql_expr_test:
      - expr: 'count by (member) (ALERTS{alertname="IsthmusNodeDown", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{member="b"}', value: 1}]
  - name: IsthmusNodeDown is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x3'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="b", role="down"}', values: '0 0 1 1'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="c", role="down"}', values: '0x3'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNodeDown", alertstate="firing"})'
        eval_time: 3m
        exp_samples: []
  - name: IsthmusFrequentElections fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_term{site="fra", instance="a"}', values: '1+1x6'}
      - {series: 'isthmus_store_term{site="fra", instance="b"}', values: '1+1x6'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusFrequentElections", alertstate="firing"})'
        eval_time: 7m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusFrequentElections is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_term{site="fra", instance="a"}', values: '0 1 2 3 4 5 60 60'}
      - {series: 'isthmus_store_term{site="fra", instance="b"}', values: '0 1 0 3 0 5 0 60'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusFrequentElections", alertstate="firing"})'
        eval_time: 7m
        exp_samples: []
  - name: IsthmusNodeMetricsAbsent fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x11'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="a", role="follower"}', values: '1x11'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="b", role="primary"}', values: '1x11'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNodeMetricsAbsent", alertstate="firing"})'
        eval_time: 11m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusNodeMetricsAbsent is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x11'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="a", role="primary"}', values: '1x11'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="b", role="follower"}', values: '0x11'}
      - {series: 'isthmus_store_node_role{site="fra", instance="a", member="b", role="down"}', values: '1x11'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusNodeMetricsAbsent", alertstate="firing"})'
        eval_time: 11m
        exp_samples: []
  - name: IsthmusRedundancyUnknown fires without a primary
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '0x16'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusRedundancyUnknown", alertstate="firing"})'
        eval_time: 16m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusRedundancyUnknown is silent on followers
    interval: 1m
    input_series:
      - {series: 'isthmus_store_has_primary{site="fra", instance="a"}', values: '1x16'}
      - {series: 'isthmus_store_has_primary{site="fra", instance="b"}', values: '1x16'}
      - {series: 'isthmus_store_tolerated_drive_failures{site="fra", instance="a"}', values: '4x16'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusRedundancyUnknown", alertstate="firing"})'
        eval_time: 16m
        exp_samples: []
  - name: IsthmusDriveFull fires once after a takeover
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{site="fra", instance="a", drive="3"}', values: '1000-10x10 stale'}
      - {series: 'isthmus_store_drive_free_bytes{site="fra", instance="b", drive="3"}', values: '_x11 890-10x10'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusDriveFull", alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
  - name: IsthmusDriveFull is silent about the trend that a former primary saw
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{site="fra", instance="a", drive="3"}', values: '1000-10x2 stale'}
      - {series: 'isthmus_store_drive_free_bytes{site="fra", instance="b", drive="3"}', values: '_x3 980x30'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusDriveFull", alertstate="firing"})'
        eval_time: 30m
        exp_samples: []
  - name: IsthmusQuorumFailures is silent after a takeover
    interval: 15s
    input_series:
      - {series: 'isthmus_store_quorum_failures_total{site="fra", instance="a", set="0", kind="write"}', values: '0 4x20'}
      - {series: 'isthmus_store_term{site="fra", instance="b"}', values: '1 2x20'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusQuorumFailures", alertstate="firing"})'
        eval_time: 4m
        exp_samples: []
  - name: IsthmusQuorumFailures fires if failures continue after a takeover
    interval: 15s
    input_series:
      - {series: 'isthmus_store_quorum_failures_total{site="fra", instance="a", set="0", kind="write"}', values: '0+4x20'}
      - {series: 'isthmus_store_term{site="fra", instance="b"}', values: '1 2x20'}
    promql_expr_test:
      - expr: 'count by (site) (ALERTS{alertname="IsthmusQuorumFailures", alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{labels: '{site="fra"}', value: 1}]
