# Prometheus alert rules for nodes: list this file under `rule_files`. Test changes with `promtool test rules alerts_test.yaml`.
groups:
  - name: wwwserve
    rules:
      - alert: WWWServeCreditRunsOut
        expr: wwwserve_credit_days_left < 7
        for: 30m
        labels: {severity: warning}
        annotations: &credit
          summary: '{{ $labels.instance }} has {{ $value | printf "%.1f" }} days of credit left'
          description: Pay what `live_bridge ledger settle` shows, or ask the keeper for a higher line.

      # A node without credit stops spending, so its forecast alone would recover.
      - alert: WWWServeCreditNearlyExhausted
        expr: wwwserve_credit_days_left < 1 or 0 * (wwwserve_credit_balance < 0.01 * wwwserve_credit_line and wwwserve_credit_owed < 0)
        for: 5m
        labels: {severity: critical}
        annotations: *credit

      # It takes five misses, so that one late request on a quiet night wakes nobody.
      - alert: WWWServeTargetMissed
        expr: |
          sum without (tier, result) (increase(wwwserve_slo_requests_total{result="attained"}[1h]))
            / sum without (tier, result) (increase(wwwserve_slo_requests_total[1h])) < wwwserve_slo_target_ratio
          and sum without (tier, result) (increase(wwwserve_slo_requests_total{result="missed"}[1h])) >= 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has attained {{ $value | humanizePercentage }} in the last hour, below its target'
          description: Check its engines, peers and credit with `live_bridge doctor`.
