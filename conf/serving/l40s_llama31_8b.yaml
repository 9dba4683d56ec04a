# Llama-3.1-8B on one L40S-48, bf16, vLLM V1
weight_read_s: 0.02216                    # s, floor of an iteration
compute_fixed_s: 0.009314                  # s, fixed part of a compute-bound iteration
token_s: 6.667e-05                  # s per token computed
sequence_s: 3.8e-05                    # s per decoding request
kv_read_s: 1.956e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0044                     # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 13511                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: -0.3                   # log-odds against the mean opponent; guess: answers without thinking, above Qwen3-0.6B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; source: RunPod's serverless flex rate
provenance: derived                   # measured | derived | roofline
error: 0.15                     # share, not measured: an estimate
source: "l40s_qwen3_8b scaled: a, a2, b by parameters (8.03/8.19 G), d by KV bytes a token (128/144 KiB), KV blocks by the bytes left"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 2.5e-09]     # token_s x 2 x 32 layers x 32 heads x 128 / 6.98 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
