# Qwen3-8B on one RTX 3090-24, bf16, vLLM V1
weight_read_s: 0.01931                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 0.0002326                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 1.859e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 2187                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.28                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.57
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 0.68             # dollars; source: RunPod's serverless flex rate
provenance: roofline                  # measured | derived | roofline
error: 0.2                      # share, not measured: an estimate
source: "roofline: 0.90 of memory bandwidth for weights, 0.92 for KV, 0.9 ms + 12 us a layer, 60 TFLOP/s bf16; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 3.28e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [1.859e-07, 1.71e-07]        # 144 KiB at 0.92 of 936 GB/s
  prefill_attention_s: [0.0, 9.87e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 6.95 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
