# Qwen3-4B on one L4-24, bf16, vLLM V1
weight_read_s: 0.03114                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 0.0001613                  # s per token computed
sequence_s: 0.0                        # s per decoding request
kv_read_s: 5.481e-07                  # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 5750                 # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.12                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.53
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 0.68             # dollars; estimated from RunPod's flex rates for similar cards
provenance: roofline                  # measured | derived | roofline
error: 0.2                      # share, not measured: an estimate
source: "roofline: 0.90 of memory bandwidth for weights, 0.92 for KV, 0.9 ms + 12 us a layer, 45 TFLOP/s bf16; through its decode steps at batch 1 and 32 (context 1024) and its prefill rate"
corrections:                    # [in engine_model 1, in engine_model 2]
  sequence_s: [0.0, 5.29e-05]             # 0.17 % of weight_read_s, as on profiled cards
  kv_read_s: [5.481e-07, 5.34e-07]        # 144 KiB at 0.92 of 300 GB/s
  prefill_attention_s: [0.0, 1.32e-08]    # token_s x 2 x 36 layers x 32 heads x 128 / 3.6 G weights
  kv_blocks: [5750, 5261]                 # 1.15 GB less: an L4 with Qwen3-8B had 1,698 blocks (arnavsriva/qwen3-vllm-ablation)
  async_scheduling: [0, 1]                # vLLM's default since 0.14
