# DeepSeek-R1-Distill-Qwen-7B on one RTX 6000 Ada-48, bf16, vLLM V1
weight_read_s: 0.0175                     # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 8.615e-05                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 7.105e-08                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 32260                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.0                    # log-odds against the mean opponent; guess: below Qwen3-4B in mathematics
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; estimated from RunPod's flex rates for similar cards
provenance: roofline                  # measured | derived | roofline
error: 0.2                      # share, not measured: an estimate
source: "rtx6000ada_qwen3_8b scaled: a, a2, b by parameters (7.62/8.19 G), d by KV bytes a token (56/144 KiB), KV blocks by the bytes left"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 2.98e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [7.105e-08, 6.49e-08]        # 56 KiB at 0.92 of 960 GB/s
  prefill_attention_s: [0.0, 2.65e-09]    # token_s x 2 x 28 layers x 28 heads x 128 / 6.53 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
