# Qwen3-8B on one RTX 6000 Ada-48, int4 weights in groups of 128 (torchao, weights only)
weight_read_s: 0.00597                    # s, floor of an iteration; the weights that are left to read
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 9.259e-05                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 1.827e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 16762                # 16-token blocks; with the memory that the weights no longer take
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: -0.04                  # log-odds against the mean opponent; log-odds of the published duel win rate 0.49
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; estimated from RunPod's flex rates for similar cards
provenance: derived                   # measured | derived | roofline
error: 0.3                      # share, not measured: an estimate
source: "rtx6000ada_qwen3_8b with 4.25 / 16 of the bytes of its 7.55 G weights that are read (all but the embedding): less time for them at 0.90 of memory bandwidth, more room for KV; arithmetic in bf16 as before, unpacking not counted"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 1.01e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [1.827e-07, 1.67e-07]        # 144 KiB at 0.92 of 960 GB/s
  prefill_attention_s: [0.0, 3.93e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 6.95 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
