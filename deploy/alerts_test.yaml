rule_files: [alerts.yaml]
tests:
  - name: credit alerts fire in time, and end with a settlement
    interval: 1m
    input_series:
      - {series: 'wwwserve_credit_days_left{instance="buyer"}', values: 9x9 5x59 0.5x19 20x10}
      - {series: 'wwwserve_credit_days_left{instance="seller"}', values: 1000x100}
    alert_rule_test:
      - {eval_time: 30m, alertname: WWWServeCreditRunsOut}
      - eval_time: 45m
        alertname: WWWServeCreditRunsOut
        exp_alerts:
          - exp_labels: {instance: buyer, severity: warning}
            exp_annotations:
              summary: buyer has 5.0 days of credit left
              description: &pay Pay what `live_bridge ledger settle` shows, or ask the keeper for a higher line.
      - {eval_time: 45m, alertname: WWWServeCreditNearlyExhausted}
      - eval_time: 80m
        alertname: WWWServeCreditNearlyExhausted
        exp_alerts:
          - exp_labels: {instance: buyer, severity: critical}
            exp_annotations: {summary: buyer has 0.5 days of credit left, description: *pay}
      - {eval_time: 95m, alertname: WWWServeCreditRunsOut}
      - {eval_time: 95m, alertname: WWWServeCreditNearlyExhausted}

  - name: an empty account alerts although it spends nothing
    interval: 1m
    input_series:
      - {series: 'wwwserve_credit_days_left{instance="buyer"}', values: 1000x10}
      - {series: 'wwwserve_credit_balance{instance="buyer"}', values: 1x10}
      - {series: 'wwwserve_credit_line{instance="buyer"}', values: 50000x10}
      - {series: 'wwwserve_credit_owed{instance="buyer"}', values: -49999x10}
    alert_rule_test:
      - eval_time: 10m
        alertname: WWWServeCreditNearlyExhausted
        exp_alerts:
          - exp_labels: {instance: buyer, severity: critical}
            exp_annotations: {summary: buyer has 0.0 days of credit left, description: *pay}

  - name: each node is held to its own target, and a single miss is ignored
    interval: 1m
    input_series:
      - {series: 'wwwserve_slo_target_ratio{instance="strict"}', values: 0.99x60}
      - {series: 'wwwserve_slo_requests_total{instance="strict", tier="default", result="attained"}', values: 0+95x60}
      - {series: 'wwwserve_slo_requests_total{instance="strict", tier="flex", result="missed"}', values: 0+5x60}
      - {series: 'wwwserve_slo_target_ratio{instance="lenient"}', values: 0.9x60}
      - {series: 'wwwserve_slo_requests_total{instance="lenient", tier="default", result="attained"}', values: 0+95x60}
      - {series: 'wwwserve_slo_requests_total{instance="lenient", tier="default", result="missed"}', values: 0+5x60}
      - {series: 'wwwserve_slo_target_ratio{instance="quiet"}', values: 0.99x60}
      - {series: 'wwwserve_slo_requests_total{instance="quiet", tier="default", result="attained"}', values: 0x60}
      - {series: 'wwwserve_slo_requests_total{instance="quiet", tier="default", result="missed"}', values: 0x10 1x50}
    alert_rule_test:
      - eval_time: 60m
        alertname: WWWServeTargetMissed
        exp_alerts:
          - exp_labels: {instance: strict, severity: warning}
            exp_annotations:
              summary: strict has attained 95% in the last hour, below its target
              description: Check its engines, peers and credit with `live_bridge doctor`.

  - name: time left and uncleared credits alert only while the ledger is away
    interval: 1m
    input_series:
      - {series: 'wwwserve_fault{instance="bob", cause="ledger"}', values: 0x40 1x40}
      - {series: 'wwwserve_trade_left_seconds{instance="bob", side="selling"}', values: 600x80}
      - {series: 'wwwserve_trade_left_seconds{instance="bob", side="buying"}', values: 9000x80}
      - {series: 'wwwserve_uncleared_credits{instance="bob", direction="receivable"}', values: 12x80}
      - {series: 'wwwserve_uncleared_credits{instance="bob", direction="payable"}', values: 0x80}
    alert_rule_test:
      - {eval_time: 40m, alertname: WWWServeTradeRunsOut}
      - {eval_time: 45m, alertname: WWWServeVouchersUncleared}
      - eval_time: 45m
        alertname: WWWServeTradeRunsOut
        exp_alerts:
          - exp_labels: {instance: bob, side: selling, severity: critical}
            exp_annotations:
              summary: bob has about 10m 0s of selling left without the ledger
              description: &keeper Start the keeper, or run `live_bridge members takeover` on its successor.
      - eval_time: 75m
        alertname: WWWServeVouchersUncleared
        exp_alerts:
          - exp_labels: {instance: bob, direction: receivable, severity: warning}
            exp_annotations: {summary: bob has 12.00 credits receivable that wait for the ledger, description: *keeper}

  - name: a handover alerts only if it lasts
    interval: 1m
    input_series:
      - {series: 'wwwserve_policy_handed_over_engines{instance="brief"}', values: 1x30 0x40}
      - {series: 'wwwserve_policy_handed_over_engines{instance="lasting"}', values: 1x70}
    alert_rule_test:
      - {eval_time: 25m, alertname: WWWServePolicyHandedOver}
      - eval_time: 65m
        alertname: WWWServePolicyHandedOver
        exp_alerts:
          - exp_labels: {instance: lasting, severity: warning}
            exp_annotations:
              summary: The default provider has decided for an hour at lasting, in place of its policy
              description: Fine-tune the policy for this traffic. `live_bridge doctor` names the inputs outside its training.

  - name: a replica set alerts while its fault lasts
    interval: 1m
    input_series:
      - {series: 'wwwserve_replica_set_fault{instance="ann", replica_set="vllm"}', values: 0x9 1x9 0x9}
    alert_rule_test:
      - {eval_time: 12m, alertname: WWWServeReplicasDoNotScale}
      - eval_time: 17m
        alertname: WWWServeReplicasDoNotScale
        exp_alerts:
          - exp_labels: {instance: ann, replica_set: vllm, severity: warning}
            exp_annotations:
              summary: ann cannot set the number of replicas of vllm
              description: Run `live_bridge doctor` on that node for the cause.
      - {eval_time: 22m, alertname: WWWServeReplicasDoNotScale}
