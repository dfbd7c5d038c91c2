# For promtool: the alerts of manifests/components/monitoring/alerts.yaml on teams.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
  - name: IsthmusTeamNotReady fires
    interval: 1m
    input_series:
      - {series: 'isthmus_team_resources_not_ready{site="fra", team="ml"}', values: '1x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamNotReady", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusTeamNotReady is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_team_resources_not_ready{site="fra", team="ml"}', values: '0x20 1x20'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamNotReady", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusTeamNotReplicated fires
    interval: 1m
    input_series:
      - {series: 'isthmus_team_unreplicated_buckets{site="fra", team="ml", class="c"}', values: '1x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamNotReplicated", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusTeamNotReplicated is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_team_unreplicated_buckets{site="fra", team="ml", class="c"}', values: '0x30 1x10'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamNotReplicated", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 0}]
  - name: IsthmusTeamQuotaFilling fires
    interval: 1m
    input_series:
      - {series: 'isthmus_team_used_bytes{site="fra", team="ml", class="c"}', values: '95x40'}
      - {series: 'isthmus_team_allocated_bytes{site="fra", team="ml", class="c"}', values: '100x40'}
      - {series: 'isthmus_team_quota_bytes{site="fra", team="ml", class="c"}', values: '1000x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamQuotaFilling", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 1}]
  - name: IsthmusTeamQuotaFilling is silent
    interval: 1m
    input_series:
      - {series: 'isthmus_team_used_bytes{site="fra", team="ml", class="c"}', values: '80x40'}
      - {series: 'isthmus_team_allocated_bytes{site="fra", team="ml", class="c"}', values: '100x40'}
      - {series: 'isthmus_team_quota_bytes{site="fra", team="ml", class="c"}', values: '100x40'}
      - {series: 'isthmus_team_used_bytes{site="fra", team="unlimited", class="c"}', values: '80x40'}
      - {series: 'isthmus_team_allocated_bytes{site="fra", team="unlimited", class="c"}', values: '0x40'}
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="IsthmusTeamQuotaFilling", alertstate="firing"}) or vector(0)'
        eval_time: 40m
        exp_samples: [{labels: '{}', value: 0}]
