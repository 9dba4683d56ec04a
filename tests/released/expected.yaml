# What must come out of each release's data. tests/test_released.py has one test for each kind of entry.
#   logs         event log: its number of events
#   commands     arguments of live_bridge: parts of its output
#   balances     data folder: by account, its free and unbonding, staked and escrowed credits
#   statements   data folder: totals of the statement's columns
#   logits       policy: observation size, and the absolute and weighted sums of its logits on random observations
#   quotes       policy: sum of its quote weights
#   runs         run or checkpoint: the steps to resume it with, bounds of the first and last reported step, and settings
#   evaluations  arguments of `wwwserve evaluate`: for its first policies, bounds of metrics
#   served       arguments of `live_bridge serve`, whose policy must act
#   restarts     arguments of `live_bridge serve`: by model, the node that answers
#   slow         the entries that only `make test-slow` runs
0.1.0:
  logs:
    node/event_log.jsonl: 386
  evaluations:
    env=scenario.yaml policies=[run/kept,paper]: []
  served:
    --config=node.yaml --data-dir=new --policy=run/kept:
0.2.0:
  logs:
    node/event_log.jsonl: 103
  commands:
    ledger audit node/ledger.sqlite: &audit_2 [46 entries, 2040.000000 credits, 5971a49f]
    ledger audit backup/ledger.sqlite: *audit_2
  runs:
    run: {steps: 9000, first: [4608, 4608], last: [9216, 9216]}
  evaluations:
    env=tiny policies=[run/kept]: []
  served:
    --engine=fake --data-dir=node --policy=run/kept:
    --engine=fake --data-dir=backup --policy=run/kept:
  slow: [run, --engine=fake --data-dir=backup --policy=run/kept]
0.3.0:
  logs:
    founder/event_log.jsonl: 91
    member/event_log.jsonl: 76
  commands:
    ledger audit founder/ledger.sqlite: [31 entries, 2040.000000 credits, 18c72ea3]
  balances:
    founder: {9662f0ec: [973.912, 42.088, 0], 0bf3394c: [1005.504, 18.496, 0]}
  quotes: {run/kept: 2.6607, remembers: 1.6520, ppo_general: 6.7262}
  runs:
    run: {steps: 9000, first: [6145, .inf], last: [9216, 9216]}
  evaluations:
    env=tiny policies=[run/kept,./remembers,./ppo_general]: []
  served:
    --engine=fake --policy=run/kept:
    --engine=fake --policy=./remembers:
  slow: [run, --engine=fake --policy=run/kept]
0.4.0:
  logs:
    node/event_log.jsonl: 275
  commands:
    ledger audit node/ledger.sqlite: ["17 entries, 1 accounts, 1020.000000 credits", 0 open holds, 06d71a83]
  balances:
    node: {ee28da4c: [764, 256, 0]}
  logits: {run/kept: [95, 4.220, -1.834], ppo_elastic: [95, 159.145, 119.460], ppo_fleet: [95, 176.937, 178.011]}
  quotes: {run/kept: 0, ppo_elastic: 6.7262, ppo_fleet: 6.7262}
  runs:
    run: {steps: 9000, first: [6145, .inf], last: [9216, 9216], settings: {market.elastic: 1}}
  evaluations:
    market=elastic env=waves first_seed=1000000 policies=[./ppo_elastic,./ppo_fleet]:
      - {slo_attainment: [0.97, .inf], gpu_cost: [0, 0.6]}
      - {slo_attainment: [0.97, .inf], gpu_cost: [0, 0.6]}
0.5.0:
  logs:
    founder/event_log.jsonl: 354
    member/event_log.jsonl: 230
    node/event_log.jsonl: 4270
  commands:
    ledger audit founder/ledger.sqlite: ["34 entries, 2 accounts, 100040.0", 989b1e2c]
    ledger audit node/ledger.sqlite: ["12 entries, 1 accounts, 1020.0", 8ed3c1b2]
  logits: {run/kept: [95, 3.712, 2.848], ppo_selfish: [95, 144.840, -8.212], ppo_fleet_v2: [115, 94.466, -317.880]}
  runs:
    run: {steps: 9000, first: [6144, .inf], last: [9216, 9216]}
  evaluations:
    market=elastic env=waves first_seed=1000000 policies=[./ppo_selfish]:
      - {slo_attainment: [0.96, .inf], gpu_cost: [0, 0.55]}
    market=elastic env=plan/twin/twin.yaml first_seed=1000000 policies=[./ppo_fleet_v2]:
      - {slo_attainment: [0.98, .inf], gpu_cost: [0, 0.35]}
  slow: [run]
0.6.0:
  logs:
    founder/event_log.jsonl: 263
    member/event_log.jsonl: 250
  commands:
    ledger audit founder/ledger.sqlite: &audit_6 ["55 entries, 2 accounts, 100040.0", fd2a359c]
    ledger audit backup/ledger.sqlite: *audit_6
    ledger audit amended/ledger.sqlite: ["4 entries, 1 accounts, 1020.0", bec3e928]
  statements:
    founder: &statement_6 {sold: 3, bought: 6, earned: 0.01106, spent: 0.2224, transfers: -7}
    backup: *statement_6
  logits: {run/kept: [106, 5.567, 1.540], ppo_provider: [106, 204.540, 37.884]}
  runs:
    run:
      steps: 9000
      first: [6144, .inf]
      last: [9216, 9216]
      settings: {market.payment: asks, agents.peer_weight: 0, agents.gamma: 0.965}
  evaluations:
    market=open env=waves first_seed=1000000 policies=[./ppo_provider,run/kept]:
      - {slo_attainment: [0.97, .inf], gpu_cost: [0, 0.58], price: [0.35, 0.65]}
0.7.0:
  logs:
    founder/event_log.jsonl: 343
    member/event_log.jsonl: 274
    priced/event_log.jsonl: 31
    one_engine/event_log.jsonl: 4373
    three_engines/event_log.jsonl: 6338
    default_limits/event_log.jsonl: 4040
  commands:
    ledger audit founder/ledger.sqlite: ["31 entries, 2 accounts, 100040.0", bd93a08d]
    ledger audit priced/ledger.sqlite: ["5 entries, 1 accounts, 50020.0", 2159c079]
  statements:
    founder: {sold: 2, bought: 3, earned: 0, spent: 0.0658, transfers: 0}
  logits:
    run/kept/provider_0: [106, 1.420, 0.514]
    run/kept/provider_1: [106, 1.936, -3.145]
    run/kept/provider_2: [106, 1.568, -0.517]
    ppo_provider_v2: [106, 195.071, -103.500]
  runs:
    run: {steps: 2300, first: [1536, 2304], last: [2304, 2304]}
    run/checkpoint_768.pt: {steps: 2300, first: [768, 1536], last: [2304, 2304]}
  restarts:
    --config=priced.yaml: {l4_qwen3_4b: 2e963ca0}
  slow: [run/checkpoint_768.pt]
0.8.0:
  logs:
    keeper/event_log.jsonl: 3932
    member/event_log.jsonl: 2599
    seller/event_log.jsonl: 2962
    restarted.jsonl: 533
    priced/event_log.jsonl: 34
  commands:
    ledger audit backup/ledger.sqlite: ["280 entries, 3 accounts, 130060.0", 5a2c0172]
  logits: {csv_run/kept: [106, 1.963, 1.009], provider_run/kept: [106, 204.540, 37.884], ppo_provider_v3: [106, 195.422, 58.360]}
  runs:
    csv_run: {steps: 2048, first: [1024, .inf], last: [2048, .inf]}
    heads_run: {steps: 2048, first: [1024, .inf], last: [2048, .inf]}
    provider_run: {steps: 8064, first: [4032, .inf], last: [8064, .inf]}
  restarts:
    --config=priced.yaml: {l4_qwen3_4b: 7afa8be5}
  slow: [heads_run]
0.9.0:
  logs:
    keeper/event_log.jsonl: 2377
    member/event_log.jsonl: 2795
    alone/event_log.jsonl: 31
  commands:
    ledger audit keeper/ledger.sqlite: &audit_9 ["237 entries, 3 accounts, 150060.0", "settlements: 3, 420.5", dae4ad5a]
    ledger audit backup/ledger.sqlite: *audit_9
    ledger audit alone/ledger.sqlite: [5 entries, 068399df]
    ledger settle --data-dir=keeper: &debts_9 [at 320 credits, 401.206637 1.25, 178.293363 0.56, invoice 1, Zürich 3]
    ledger settle --data-dir=backup: *debts_9
  statements: {keeper: {sold: 0, bought: 26}, backup: {sold: 0, bought: 26}}
  logits: {ppo_provider_v4: [106, 1670.874, -29576.725], finetune_run/kept: [106, 185.277, -30.058]}
  evaluations:
    env=own.yaml market=terms.yaml policies=[finetune_run/kept]: []
0.10.0:
  logs:
    keeper/event_log.jsonl: 867
    heir/event_log.jsonl: 749
    hidden/event_log.jsonl: 666
  commands:
    ledger audit keeper/ledger.sqlite: &audit_10
      ["92 entries, 3 accounts, 120060.000000", 1 open holds, head 23cee2a1, "trades: 12, 5.135600"]
    ledger audit heir/ledger.sqlite: *audit_10
    ledger audit backup/ledger.sqlite: *audit_10
0.11.0:
  logs:
    heir/event_log.jsonl: 2860
    leaver/event_log.jsonl: 1807
  commands:
    ledger audit keeper: &audit_11 ["88 entries, 4 accounts, 200080.0", e5b7fee4]
    ledger audit hidden: *audit_11
    ledger audit backup: *audit_11
    ledger audit roamer: ["28 entries, 3 accounts", e5fabd89]
    ledger settle --data-dir=heir: [heir (0c9e8633) has signed 1.6, hidden (ea18186e) has signed 0.5]
    statement --data-dir=hidden: ["owed by heir (0c9e8633): 1.6", "owed to heir (0c9e8633): 0.5"]
    statement --data-dir=mover/network-9e49c0a1-4sy7azwz: [" 16 ", " 13.2"]
    members leave --data-dir=leaver: [it owes hidden (ea18186e) 13.2]
  restarts:
    --config=leaver.yaml: {a100_qwen3_8b: 48cb89fc}
0.12.0:
  logs:
    router/event_log.jsonl: 725
    learner/event_log.jsonl: 654
  commands:
    ledger audit router: &audit_12 ["41 entries, 3 accounts, 150060.000000", head 13027ff2]
    ledger audit learner: *audit_12
  statements:
    router: {sold: 12, bought: 0, earned: 0.83704, spent: 0}
    learner: {sold: 0, bought: 12, earned: 0, spent: 1.080501}
    plain: &statement_12 {sold: 3, bought: 3, earned: 0.255781, spent: 0.01232}
    mended: *statement_12
  logits: {kept: [106, 1445.031, -27118.245]}
  quotes: {kept: 1.5584}
0.13.0:
  logs:
    node/event_log.jsonl: 1082
    logs/busy/event_log.1.jsonl: 637
    logs/busy/event_log.2.jsonl: 551
    logs/busy/event_log.jsonl: 345
    logs/home/event_log.1.jsonl: 533
    logs/home/event_log.2.jsonl: 582
  commands:
    ledger audit node: [52 entries, 50020.000000 credits, head bea7e9a0]
  logits: {kept: [106, 1445.667, -27118.687]}
  quotes: {kept: 5.4238}
0.14.0:
  logs:
    node/event_log.jsonl: 1605
    logs/node/event_log.2.jsonl: 1543
    logs/node/event_log.3.jsonl: 1734
    logs/node/event_log.4.jsonl: 2752
    logs/pair/event_log.2.jsonl: 1728
    logs/pair/event_log.5.jsonl: 3475
    logs/pair/event_log.jsonl: 1975
    logs/refused.jsonl: 271
  commands:
    ledger audit node: [780 entries, 60040.000000 credits, head 47da8ae1]
  logits: {kept: [106, 59.778, -40.607]}
0.15.0:
  logs:
    node/event_log.1.jsonl: 1650
    node/event_log.2.jsonl: 1402
    node/event_log.3.jsonl: 1480
    node/event_log.4.jsonl: 2228
    logs/seller.jsonl: 1535
    logs/grown.jsonl: 1071
  commands:
    ledger audit node: [1135 entries, 100040.000000 credits, head bd8fd5fc]
  served:
    --engine=fake --policy=./dqn market=open:
0.16.0:
  logs:
    node/event_log.1.jsonl: 889
    node/event_log.2.jsonl: 253
    logs/seller.jsonl: 729
    logs/fixed.jsonl: 737
    fleet/event_log.1.jsonl: 337
    fleet/event_log.jsonl: 124
    router/event_log.jsonl: 128
  commands:
    ledger audit node: [183 entries, 150060.000000 credits, head c27b7802]
  logits: {runs/auto/e48706db5f3a/ppo_wwwserve: [106, 10.120, -8.548]}
  runs:
    runs/auto/d2585cabaae8: {steps: 49152, first: [36864, 49152], last: [49152, 49152], settings: {agents.learning_rate: 0.004}}
    runs/auto/e48706db5f3a: {steps: 61440, first: [49152, 61440], last: [61440, 61440]}
0.17.0:
  logs:
    ann/event_log.jsonl: 2791
    bob/event_log.jsonl: 1975
  commands:
    ledger audit ann: [53 entries, 100040.000000 credits, head 042c2616]
    ledger audit bob: [52 entries, head 264a4848]
    ledger audit backup: [51 entries, head 3a819fd0]
  statements:
    bob: {earned: 0.403, spent: 0.008495}
  logits: {ppo_waves: [106, 231.991, -127.543], runs/auto/e48706db5f3a/ppo_wwwserve: [106, 9.429, -0.576]}
  quotes: {ppo_waves: 6.1121}
  runs:
    runs/league:
      steps: 1024
      first: [768, 1024]
      last: [1024, 1024]
      settings: {agents.node_limits: always, agents.league.snapshots: 2}
    runs/fleet: {steps: 960, first: [640, 960], last: [960, 960]}
    runs/teacher: {steps: 1920, first: [1280, 1920], last: [1920, .inf]}
0.18.0:
  logs:
    ann/event_log.1.jsonl: 5676
    ann/event_log.2.jsonl: 1137
    ann/event_log.jsonl: 1067
    bob/event_log.jsonl: 5116
  commands:
    ledger audit ann: [145 entries, 60040.000000 credits, head 7dfc74b6]
    ledger audit bob: [112 entries, head 003a5266]
  statements:
    ann: {bought: 10, spent: 0.022725, sold: 5, earned: 0.006353}
  logits: {ppo_node: [106, 211.908, -25.596]}
  quotes: {ppo_node: 3.6779}
0.19.0:
  logs:
    ann/event_log.1.jsonl.zst: 2979
    ann/event_log.2.jsonl.zst: 1846
    ann/event_log.jsonl: 4754
    bob/event_log.1.jsonl: 2105
    bob/event_log.2.jsonl: 1183  # the former name of a compressed file
    bob/event_log.jsonl: 3297
  commands:
    ledger audit ann: ["154 entries, 3 accounts, 150060.000000 credits", head 39d3447a]
    ledger settle --data-dir=ann:
      - first-bill bob (7ce3b074) ann (d55aed6c) 20.000000 0.05
      - bob (7ce3b074) ann (d55aed6c) 51.175338
      - ann (d55aed6c) 7140  # the output tokens of its own users
    statement --data-dir=cas: [standby charge paid 0.0782, total outlay 0.2373, cost of running alone 0.9430]
    usage --data-dir=backup:
      - alice l4_qwen3_8b 119 0 119 0 100 357 9570
      - alice - 0 1
      - carol l4_qwen3_8b 119 0 118 1 100 357 3570
      - dave l4_qwen3_8b 38 0 38 0 32 114 760
      - bob l4_qwen3_8b 1 0 1 0 0 3 15
    usage --by=key --since=2026-12 --until=2026-12 --data-dir=bob: [5580 0.1837 carol, 1860 0.0652 dave, 760 0.0279 total]
  statements:
    ann: {standby_received: 102.060878, standby_paid: 0}
    bob: {standby_received: 0, standby_paid: 70.791073}
  logits: {ppo_node: [106, 256.302, -314.885]}
  quotes: {ppo_node: 3.6779}
  slow: [ann/event_log.1.jsonl.zst, ann/event_log.jsonl, bob/event_log.1.jsonl]
