# Qwen3-4B on one L40S-48, bf16, vLLM V1
weight_read_s: 0.01182                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 4.348e-05                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 2.772e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 15375                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.12                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.53
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; source: RunPod's serverless flex rate
provenance: derived                   # measured | derived | roofline
error: 0.12                     # share, not measured: an estimate
source: "aiconfigurator 0.12, vLLM tables measured on this card; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 3.56e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 3.6 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
