# Qwen3-32B on one H100-80 SXM, bf16, vLLM V1
weight_read_s: 0.025                      # s, floor of an iteration
compute_fixed_s: 0.0066                    # s, fixed part of a compute-bound iteration
token_s: 9.1e-05                    # s per token computed
sequence_s: 2.9e-05                    # s per decoding request
kv_read_s: 8.26e-08                   # s per KV token read by decoding requests
prefill_fixed_s: 0.0041                     # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 2312                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.58                   # log-odds against the mean opponent; extrapolated: 0.15 a doubling of size above 8B, as from 4B to 8B
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 4.18             # dollars; source: RunPod's serverless flex rate
provenance: derived                   # measured | derived | roofline
error: 0.79                     # share, measured by benchmarks.fidelity: median in throughput or TPOT, the larger
source: "aiconfigurator 0.12, vLLM tables measured on this card; max form fitted to its step times"
corrections:                    # [in engine_model 1, in engine_model 2]
  prefill_attention_s: [0.0, 3.06e-09]    # token_s x 2 x 64 layers x 64 heads x 128 / 31.2 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
