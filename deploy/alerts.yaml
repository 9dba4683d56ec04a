# Prometheus alert rules for nodes: list this file under `rule_files`. Test changes with `promtool test rules alerts_test.yaml`.
# A node with API keys needs an operator's for /metrics: docs/monitoring.md has the scrape configuration.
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
        expr: |
          wwwserve_credit_days_left < 1
          or 0 * (wwwserve_credit_balance < 0.01 * wwwserve_credit_line and wwwserve_credit_owed < 0)
          or 0 * max without (cause) (wwwserve_fault{cause="credit"} == 1)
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

      # It needs no target, and is not diluted by the healthy hour before an outage, or by other models.
      - alert: WWWServeRequestsFail
        expr: |
          sum without (outcome) (increase(wwwserve_requests_total{outcome=~"failed|interrupted"}[10m])) >= 5
          or sum without (reason) (increase(wwwserve_http_errors_total{reason="queue_full"}[10m])) >= 5
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has failed {{ $value | printf "%.0f" }} requests in 10 minutes'
          description: &doctor Run `live_bridge doctor` on that node for the cause.

      - alert: WWWServeNodeDown
        expr: up == 0 and on (job, instance) last_over_time(wwwserve_node_info[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          description: Start the node. If it is the keeper, members trade only by voucher, if at all, until it returns or its successor takes over.

      - alert: WWWServeEngineDown
        expr: wwwserve_engine_state{state="down"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'The engine {{ $labels.engine }} of {{ $labels.instance }} is down'
          description: *doctor

      - alert: WWWServeEngineFaulty
        expr: sum without (status) (increase(wwwserve_engine_faults_total[10m])) >= 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The engine {{ $labels.engine }} of {{ $labels.instance }} fails requests that retries then serve'
          description: *doctor

      - alert: WWWServeReplicasDoNotScale
        expr: wwwserve_replica_set_fault == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot set the number of replicas of {{ $labels.replica_set }}'
          description: *doctor

      - alert: WWWServeLedgerUnavailable
        expr: wwwserve_fault{cause="ledger"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot read or write the ledger'
          description: *doctor

      - alert: WWWServeTradeRunsOut
        expr: wwwserve_trade_left_seconds < 3600 and ignoring (side, cause) wwwserve_fault{cause="ledger"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has about {{ $value | humanizeDuration }} of {{ $labels.side }} left without the ledger'
          description: &keeper Start the keeper, or run `live_bridge members takeover` on its successor.

      - alert: WWWServeVouchersUncleared
        expr: wwwserve_uncleared_credits > 0 and ignoring (direction, cause) wwwserve_fault{cause="ledger"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | printf "%.2f" }} credits {{ $labels.direction }} that wait for the ledger'
          description: *keeper

      - alert: WWWServeDiskUnwritable
        expr: wwwserve_fault{cause="disk"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot write to its data_dir'
          description: Make room on its disk, or check its permissions.

      - alert: WWWServeClockSkew
        expr: wwwserve_fault{cause="clock"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The clocks of {{ $labels.instance }} and a peer differ too much to trade'
          description: Synchronise both by NTP. `live_bridge doctor` names the peer.

      - alert: WWWServeNetworkProblem
        expr: wwwserve_fault{cause="peers"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is outside its network, or does not fit its peers'
          description: *doctor

      - alert: WWWServePolicyHandedOver
        expr: wwwserve_policy_handed_over_engines > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The default provider has decided for an hour at {{ $labels.instance }}, in place of its policy'
          description: Fine-tune the policy for this traffic. `live_bridge doctor` names the inputs outside its training.
