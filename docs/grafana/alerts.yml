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
          description: Fewer nodes are connected than readyNodes requires, or the node is stuck while leaving.
