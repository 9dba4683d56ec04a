# Qwen3-8B on one H200-141, bf16, vLLM V1
weight_read_s: 0.00507                    # s, floor of an iteration
compute_fixed_s: 0.00303                   # s, fixed part of a compute-bound iteration
token_s: 1.89e-05                   # s per token computed
sequence_s: 9.4e-06                    # s per decoding request
kv_read_s: 3.27e-08                   # s per KV token read by decoding requests
prefill_fixed_s: 0.00091                    # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 46000                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.28                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.57
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 5.58             # dollars; estimated from RunPod's flex rates for similar cards
provenance: derived                   # measured | derived | roofline
error: 0.07                     # share, not measured: an estimate
source: "aiconfigurator 0.12, vLLM tables measured on this card; max form fitted to its step times"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 8.02e-10]    # token_s x 2 x 36 layers x 32 heads x 128 / 6.95 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
