# For `promtool test rules`: series that a cluster cannot produce on demand.
rule_files: [../../../../docs/monitoring/swarmlet-rules.yml]
evaluation_interval: 15s
tests:
  - name: an alert continues through an election, and neither a blip nor a preview fires
    interval: 15s
    input_series:
      - series: swarmlet_findings{cluster="a", instance="1", kind="service-down", severity="outage", object="db"}
        values: 1 1 1 stale
      - series: swarmlet_findings{cluster="a", instance="2", kind="service-down", severity="outage", object="db"}
        values: _ _ _ _ _ 1 1 1
      - series: swarmlet_findings{cluster="a", instance="1", kind="service-down", severity="outage", object="blip"}
        values: 1 1 stale
      - series: swarmlet_findings{cluster="a", instance="2", kind="crash-loop", severity="outage", object="pr", preview="true"}
        values: 1x7
    promql_expr_test:
      - expr: count by (alertname, object) (ALERTS{alertstate="firing"})
        eval_time: 90s
        exp_samples: [{labels: '{alertname="SwarmletServiceDown", object="db"}', value: 1}]
  - name: a cluster whose hosts are all off has lost its quorum, and any other finding has an alert
    interval: 15s
    input_series:
      - {series: 'up{job="swarmlet", cluster="off", instance="1"}', values: 0x40}
      - {series: 'up{job="swarmlet", cluster="on", instance="2"}', values: 1x40}
      - {series: 'swarmlet_raft_leader{cluster="on", instance="2"}', values: 1x40}
      - {series: 'swarmlet_findings{cluster="on", kind="disk-full", severity="problem", object="a"}', values: 1x40}
      - {series: 'swarmlet_findings{cluster="on", kind="wal-lag", severity="warning", object="b"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="SwarmletQuorumLost", cluster="off"}', value: 1}
          - {labels: '{alertname="SwarmletScrapeFailed", cluster="off"}', value: 1}
          - {labels: '{alertname="SwarmletProblem", cluster="on"}', value: 1}
          - {labels: '{alertname="SwarmletWarning", cluster="on"}', value: 1}
