# Qwen3-8B on one RTX 6000 Ada-48, bf16, attention by PyTorch's scaled_dot_product_attention
weight_read_s: 0.01881                    # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 9.259e-05                  # s per token computed
sequence_s: 0.0017                     # s per decoding request; 36 layers x 6 launches x 8 us for each request in turn
kv_read_s: 5.48e-07                   # s per KV token read by decoding requests; KV is gathered first: read, written, read again
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 12062                # 16-token blocks
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: 0.28                   # log-odds against the mean opponent; log-odds of the published duel win rate 0.57
async_scheduling: 0             # 1 = an iteration is planned a step ahead
cost_per_hour: 1.91             # dollars; estimated from RunPod's flex rates for similar cards
provenance: derived                   # measured | derived | roofline
error: 0.5                      # share, not measured: an estimate
source: "rtx6000ada_qwen3_8b, taken for FlashInfer; SGLang's torch_native_backend.py loops over the requests of a batch in Python and gathers each one's KV before attention; time of a launch is a guess; nothing fitted to the 426 executions of WWW.Serve"
corrections:                    # [in engine_model 1, in engine_model 2]
  kv_read_s: [5.48e-07, 5.01e-07]         # 3 x 144 KiB at 0.92 of 960 GB/s
  prefill_attention_s: [0.0, 3.93e-09]    # token_s x 2 x 36 layers x 32 heads x 128 / 6.95 G weights
  async_scheduling: [0, 1]                # vLLM's default since 0.14
