# Rules for Prometheus: rule_files: ['alerts.yml']
#
# Every node reports the whole cluster's problems, as it sees them. An alert lasts as long as its problem.
groups:
  - name: tsunagi
    rules:
      - alert: TsunagiProblem
        expr: max by (job, kind) (tsunagi_problems{level="alarm"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.job }} has an alarm: {{ $labels.kind }}'
          description: Run tsunagi status or open the dashboard for details and advice.

      # Keep `for` below ten minutes: warnings about lost data (at-risk) and departed BEAM nodes (gone) last only that long.
      - alert: TsunagiWarning
        expr: max by (job, kind) (tsunagi_problems{level="warning"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.job }} needs attention: {{ $labels.kind }}'
          description: Run tsunagi status or open the dashboard for details and advice.

      # One more failure would stop the store. A cluster that has run on one machine for a day is taken to be meant so.
      - alert: TsunagiQuorumAtRisk
        expr: >
          max by (job, store) (tsunagi_store_survives_machine_loss) == 0
          and (
            max by (job, store) (tsunagi_store_voter_machines) > 1
            or max by (job, store) (max_over_time(tsunagi_store_survives_machine_loss[1d])) == 1
          )
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Store {{ $labels.store }} of {{ $labels.job }} may not survive losing one machine'
          description: Run nodes on three machines. tsunagi status lists the voters.

      # Without any node, nobody reports problems. Silence this alert for a day when you retire a job.
      - alert: TsunagiSilent
        expr: >
          count by (job) (last_over_time(tsunagi_node_info[1d]))
          unless count by (job) (up == 1 and on (job, instance) tsunagi_node_info)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'No {{ $labels.job }} node is responding'
          description: Either all nodes are down, or Prometheus cannot reach their dashboards.

      - alert: TsunagiNodeNotReady
        expr: tsunagi_node_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is not ready'
          description: Run tsunagi status. A store may have no quorum or be split, too few nodes may be connected for readyNodes, or the node may be stuck while leaving.
