# For promtool test rules: what happens in the cluster, and which alerts fire when.
rule_files: [../../docs/grafana/alerts.yml]
evaluation_interval: 15s
tests:
  - name: a node is lost for five minutes, as two others see it
    interval: 15s
    input_series:
      - { series: 'tsunagi_problems{job="shop", instance="a", kind="lost", level="alarm"}', values: 1x20 _x60 }
      - { series: 'tsunagi_problems{job="shop", instance="b", kind="lost", level="alarm"}', values: 1x20 _x60 }
    alert_rule_test:
      - { eval_time: 45s, alertname: TsunagiProblem }
      - eval_time: 2m
        alertname: TsunagiProblem
        exp_alerts:
          - exp_labels: { severity: critical, job: shop, kind: lost }
            exp_annotations:
              summary: 'shop has an alarm: lost'
              description: Run tsunagi status or open the dashboard for details and advice.
      - { eval_time: 11m, alertname: TsunagiProblem }

  - name: a BEAM node is gone, and the warning ends by itself after ten minutes
    interval: 15s
    input_series:
      - { series: 'tsunagi_problems{job="shop", instance="a", kind="gone", level="warning"}', values: 1x40 _x60 }
    alert_rule_test:
      - { eval_time: 9m, alertname: TsunagiProblem }
      - eval_time: 9m
        alertname: TsunagiWarning
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, kind: gone }
            exp_annotations:
              summary: 'shop needs attention: gone'
              description: Run tsunagi status or open the dashboard for details and advice.
      - { eval_time: 16m, alertname: TsunagiWarning }

  - name: a server loses writes, and the node that noticed it is replaced
    interval: 15s
    input_series:
      - { series: 'tsunagi_problems{job="shop", instance="a", kind="at-risk", level="warning"}', values: 1x8 stale }
      - { series: 'tsunagi_problems{job="shop", instance="b", kind="at-risk", level="warning"}', values: _x6 1x34 stale }
    alert_rule_test:
      - eval_time: 6m
        alertname: TsunagiWarning
        exp_alerts:
          - exp_labels: { severity: warning, job: shop, kind: at-risk }
            exp_annotations:
              summary: 'shop needs attention: at-risk'
              description: Run tsunagi status or open the dashboard for details and advice.

  - name: service discovery removes all targets
    interval: 15s
    input_series:
      - { series: 'up{job="shop", instance="a"}', values: 1x10 stale }
      - { series: 'tsunagi_node_info{job="shop", instance="a"}', values: 1x10 stale }
    alert_rule_test:
      - eval_time: 2h
        alertname: TsunagiSilent
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations:
              summary: No shop node is responding
              description: Either all nodes are down, or Prometheus cannot reach their dashboards.

  - name: a deploy replaces all nodes, one after the other
    interval: 15s
    input_series:
      - { series: 'up{job="shop", instance="a"}', values: 1x10 0x2 1x40 }
      - { series: 'up{job="shop", instance="b"}', values: 1x16 0x2 1x34 }
      - { series: 'tsunagi_node_info{job="shop", instance="a"}', values: 1x10 _x2 1x40 }
      - { series: 'tsunagi_node_ready{job="shop", instance="a"}', values: 1x9 0 _x2 0 1x39 }
      - { series: 'tsunagi_problems{job="shop", instance="b", kind="missing", level="warning"}', values: _x10 1x3 _x39 }
    alert_rule_test:
      - { eval_time: 3m, alertname: TsunagiProblem }
      - { eval_time: 3m, alertname: TsunagiWarning }
      - { eval_time: 3m, alertname: TsunagiSilent }
      - { eval_time: 10m, alertname: TsunagiNodeNotReady }

  - name: all nodes are down, and so is another program
    interval: 15s
    input_series:
      - { series: 'up{job="shop", instance="a"}', values: 1x10 0x40 }
      - { series: 'up{job="shop", instance="b"}', values: 1x10 0x40 }
      - { series: 'up{job="shop", instance="sidecar"}', values: 1x50 }
      - { series: 'up{job="database", instance="c"}', values: 0x50 }
      - { series: 'tsunagi_node_info{job="shop", instance="a"}', values: 1x10 _x40 }
    alert_rule_test:
      - eval_time: 5m
        alertname: TsunagiSilent
        exp_alerts:
          - exp_labels: { severity: critical, job: shop }
            exp_annotations:
              summary: No shop node is responding
              description: Either all nodes are down, or Prometheus cannot reach their dashboards.

  - name: a quorum is at risk on two machines and after shrinking, but not on one machine or during a deploy
    interval: 1m
    input_series:
      - { series: 'tsunagi_store_survives_machine_loss{job="pair", instance="a", store="s"}', values: 0x40 }
      - { series: 'tsunagi_store_voter_machines{job="pair", instance="a", store="s"}', values: 2x40 }
      - { series: 'tsunagi_store_survives_machine_loss{job="shrunk", instance="a", store="s"}', values: 1x5 0x35 }
      - { series: 'tsunagi_store_voter_machines{job="shrunk", instance="a", store="s"}', values: 3x5 1x35 }
      - { series: 'tsunagi_store_survives_machine_loss{job="single", instance="a", store="s"}', values: 0x40 }
      - { series: 'tsunagi_store_voter_machines{job="single", instance="a", store="s"}', values: 1x40 }
      - { series: 'tsunagi_store_survives_machine_loss{job="deploy", instance="a", store="s"}', values: 1x25 0x5 1x10 }
      - { series: 'tsunagi_store_voter_machines{job="deploy", instance="a", store="s"}', values: 3x25 2x5 3x10 }
    alert_rule_test:
      - eval_time: 30m
        alertname: TsunagiQuorumAtRisk
        exp_alerts:
          - exp_labels: { severity: warning, job: pair, store: s }
            exp_annotations:
              summary: Store s of pair may not survive losing one machine
              description: Run nodes on three machines. tsunagi status lists the voters.
          - exp_labels: { severity: warning, job: shrunk, store: s }
            exp_annotations:
              summary: Store s of shrunk may not survive losing one machine
              description: Run nodes on three machines. tsunagi status lists the voters.
