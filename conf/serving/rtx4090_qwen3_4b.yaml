# Qwen3-4B on one RTX 4090-24, bf16, vLLM V1
weight_read_s: 0.01022                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 4.831e-05                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 1.733e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 5750                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.12                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.53
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.12             # dollars; source: RunPod's serverless flex rate
provenance: roofline                  # measured | derived | roofline
error: 0.06                     # share, measured by benchmarks.fidelity: median in throughput or TPOT, the larger
source: "roofline: 0.90 of memory bandwidth for weights, 0.92 for KV, 0.9 ms + 12 us a layer, 150 TFLOP/s bf16; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 1.74e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [1.733e-07, 1.59e-07]        # 144 KiB at 0.92 of 1008 GB/s
  prefill_attention_s: [0.0, 3.96e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 3.6 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
