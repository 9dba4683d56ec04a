# A tiny model (2 layers, hidden size 128) on two CPU cores, vLLM-CPU: for trying things on a laptop
weight_read_s: 0.0021                     # s, floor of an iteration
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 2.0e-05                    # s per token computed
sequence_s: 5.0e-05                    # s per decoding request
kv_read_s: 1.0e-08                    # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 1024                 # 16-token blocks
max_num_seqs: 8                 # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: -2.0                   # log-odds against the mean opponent; guess: far below every real model
async_scheduling: 0             # 1 = an iteration is planned a step ahead
provenance: derived                   # measured | derived | roofline
error: 0.4                      # share, not measured: an estimate
source: "decode step about 2.2 ms and 6 ms of API overhead read from vLLM-CPU 0.32 under load; b, c, d and kv_blocks are guesses; steps this short are mostly jitter"
