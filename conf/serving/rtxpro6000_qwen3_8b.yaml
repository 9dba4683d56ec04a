# Qwen3-8B on one RTX PRO 6000-96, bf16, vLLM V1
weight_read_s: 0.0115                     # s, floor of an iteration
compute_fixed_s: 0.00867                   # s, fixed part of a compute-bound iteration
token_s: 4.05e-05                   # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 9.55e-08                   # s per KV token read by decoding requests
prefill_fixed_s: 0.00121                    # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 31500                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.28                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.57
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 4.0              # dollars; estimated from RunPod's flex rates for similar cards
provenance: derived                   # measured | derived | roofline
error: 0.03                     # share, measured by benchmarks.fidelity: median in throughput or TPOT, the larger
source: "aiconfigurator 0.12, vLLM tables measured on this card; max form fitted to its step times; a loaded run was 11-12 % slower"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 1.72e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 6.95 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
