# For promtool: the alerts of manifests/components/monitoring/alerts.yaml on pools and capacity.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: IsthmusStoreFillingUp fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_until_full_seconds{site="fra"}', values: '900000-60x70'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusStoreFillingUp", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusStoreFillingUp is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_until_full_seconds{site="fra"}', values: '900000x30 9000000x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusStoreFillingUp", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDrainStalled fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drain_left_versions{site="fra", pool="1", instance="a"}', values: '500x30 stale'}
      - {series: 'isthmus_store_drain_left_versions{site="fra", pool="1", instance="b"}', values: '_x31 500x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrainStalled", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDrainStalled is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drain_left_versions{site="fra", pool="1"}', values: '500-1x70'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrainStalled", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDrainStalled is silent after the drain
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drain_left_versions{site="fra", pool="1"}', values: '500x67 stale'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDrainStalled", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusPoolMissing fires
    interval: 1m
    input_series:
      - {series: 'isthmus_store_pool_missing{site="fra"}', values: '0x65 1x5'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPoolMissing", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusPoolMissing is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_store_pool_missing{site="fra"}', values: '0x69 1'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusPoolMissing", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDriveFull is silent while another pool has room
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{site="fra", drive="0"}', values: '1000-10x70'}
      - {series: 'isthmus_store_pool_free_bytes{site="fra", pool="1"}', values: '2000-20x70'}
      - {series: 'isthmus_store_pool_free_bytes{site="fra", pool="2"}', values: '90000-20x70'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveFull", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusDriveFull fires when all pools fill up
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{site="fra", drive="0"}', values: '1000-10x70'}
      - {series: 'isthmus_store_pool_free_bytes{site="fra", pool="1"}', values: '2000-20x70'}
      - {series: 'isthmus_store_pool_free_bytes{site="fra", pool="2"}', values: '2000-20x70'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveFull", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusDriveFull fires for one drive of the only pool
    interval: 1m
    input_series:
      - {series: 'isthmus_store_drive_free_bytes{site="fra", drive="0"}', values: '1000-10x70'}
      - {series: 'isthmus_store_pool_free_bytes{site="fra", pool="1"}', values: '2000x70'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusDriveFull", alertstate="firing"}) or vector(0)'
        eval_time: 70m
        exp_samples: [{labels: '{}', value: 1}]
