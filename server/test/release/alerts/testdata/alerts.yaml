# Cases for promtool test rules.
rule_files: [../../../../../conf/prometheus-alerts.yaml]
tests:
  - name: a group gives up a record, and then moves to another broker
    interval: 1m
    input_series:
      - series: trunkline_group_given_up_records_total{job="trunkline",instance="a",group="g"}
        values: 0x9 1x100 stale
      - series: trunkline_group_given_up_records_total{job="trunkline",instance="b",group="g"}
        values: _x111 1x100
    promql_expr_test:
      - {eval_time: 5m, expr: count(ALERTS), exp_samples: []}
      - {eval_time: 15m, expr: count by (alertname) (ALERTS), exp_samples: [{labels: '{alertname="TrunklineRecordsGivenUp"}', value: 1}]}
      - {eval_time: 120m, expr: count(ALERTS), exp_samples: []}
  - name: a transaction stays open for ten minutes
    interval: 1m
    input_series:
      - series: trunkline_transaction_oldest_seconds{job="trunkline",instance="a"}
        values: 0+60x10 0x10
    promql_expr_test:
      - {eval_time: 4m, expr: count(ALERTS), exp_samples: []}
      - {eval_time: 8m, expr: count by (alertname) (ALERTS), exp_samples: [{labels: '{alertname="TrunklineTransactionOpen"}', value: 1}]}
      - {eval_time: 13m, expr: count(ALERTS), exp_samples: []}
  - name: the bucket fails for two brokers, and the backlog outlasts that
    interval: 1m
    input_series:
      - series: trunkline_tier_up{job="trunkline",instance="a"}
        values: 0x10 1x20
      - series: trunkline_tier_up{job="trunkline",instance="b"}
        values: 0x10 1x20
      - series: trunkline_tier_backlog_seconds{job="trunkline",instance="a",topic="t"}
        values: 0+60x20 0x10
    promql_expr_test:
      - {eval_time: 1m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: []}
      - {eval_time: 5m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineTierBucketFailing"}', value: 1}]}
      - {eval_time: 18m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineTierBacklog"}', value: 1}]}
      - {eval_time: 25m, expr: count(ALERTS), exp_samples: []}
  - name: a missing object is urgent, and many objects are not
    interval: 1m
    input_series:
      - series: trunkline_problems{job="trunkline",instance="a",kind="tier_damage"}
        values: 1x5
      - series: trunkline_problems{job="trunkline",instance="a",kind="tier_objects"}
        values: 1x5
    promql_expr_test:
      - {eval_time: 4m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineTierBroken"}', value: 1}]}
  - name: a mirror that only one broker cannot see is not down, and a lag that shrinks is normal
    interval: 1m
    input_series:
      - {series: 'trunkline_mirror_up{job="trunkline",instance="a",mirror="m"}', values: 1x70 0x10}
      - {series: 'trunkline_mirror_up{job="trunkline",instance="b",mirror="m"}', values: 0x81}
      - {series: 'trunkline_mirror_lag_offsets{job="trunkline",instance="a",mirror="m"}', values: 9000000-1000x81}
    promql_expr_test:
      - {eval_time: 70m, expr: count(ALERTS), exp_samples: []}
      - {eval_time: 78m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineMirrorDown"}', value: 1}]}
  - name: a mirror falls behind, stops a topic, loses records, and has a source that is still written to
    interval: 1m
    input_series:
      - {series: 'trunkline_mirror_lag_offsets{job="trunkline",instance="a",mirror="m"}', values: 0+50000x60}
      - {series: 'trunkline_mirror_topics{job="trunkline",instance="a",mirror="m",state="stopped"}', values: 1x60}
      - {series: 'trunkline_mirror_lost_offsets{job="trunkline",instance="a",mirror="m"}', values: 0x30 5x200}
      - {series: 'trunkline_mirror_grown_offsets{job="trunkline",instance="a",mirror="m"}', values: 1x60}
    promql_expr_test:
      - {eval_time: 50m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: [{labels: '{}', value: 4}]}
      - {eval_time: 200m, expr: count(ALERTS), exp_samples: []}
  - name: a primary is fenced briefly, and later stays in a switchover that changes its role
    interval: 1m
    input_series:
      - {series: 'trunkline_mirror_role{job="trunkline",instance="a",mirror="m",role="primary"}', values: 1x9 0 1x8 0x10}
      - {series: 'trunkline_mirror_role{job="trunkline",instance="a",mirror="m",role="fenced"}', values: 0x9 1 0x8 1x1 0x8}
      - {series: 'trunkline_mirror_role{job="trunkline",instance="a",mirror="m",role="rejoining"}', values: 0x21 1x8}
    promql_expr_test:
      - {eval_time: 15m, expr: count(ALERTS), exp_samples: []}
      - {eval_time: 24m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineSwitchoverIncomplete"}', value: 1}]}
  - name: the keys of one identity provider grow stale, and then expire
    interval: 1m
    input_series:
      - {series: 'trunkline_auth_provider_keys_age_seconds{job="trunkline",instance="a",provider="corp"}', values: 0+60x1500}
      - {series: 'trunkline_auth_provider_usable{job="trunkline",instance="a",provider="corp"}', values: 1x1439 0x60}
    promql_expr_test:
      - {eval_time: 90m, expr: count(ALERTS), exp_samples: []}
      - {eval_time: 130m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineProviderKeysStale"}', value: 1}]}
      - {eval_time: 1450m, expr: 'count(ALERTS{alertstate="firing"})', exp_samples: [{labels: '{}', value: 2}]}
  - name: a slow disk raises one alert, also while it keeps up
    interval: 1m
    input_series:
      - {series: 'trunkline_slow_disk_lag_records{job="trunkline",instance="a"}', values: 0x30 stale}
      - {series: 'trunkline_problems{job="trunkline",instance="a",kind="disk_slow"}', values: 1x30 0x10}
    promql_expr_test:
      - {eval_time: 20m, expr: 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: [{labels: '{alertname="TrunklineSlowBroker"}', value: 1}]}
      - {eval_time: 35m, expr: count(ALERTS), exp_samples: []}
