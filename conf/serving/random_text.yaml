# No model at all: random words, as fast as they can be sent
weight_read_s: 0.0015                     # s, floor of an iteration: nothing is computed but the loop that sends
compute_fixed_s: 0.0                       # s, fixed part of a compute-bound iteration
token_s: 1.0e-07                    # s per token computed
sequence_s: 1.0e-06                    # s per decoding request
kv_read_s: 0.0                        # s per KV token read by decoding requests
prefill_fixed_s: 0.0                        # s added by any prefill
prefill_attention_s: 0.0                        # s per prefill token x context token
http_overhead_s: 0.006                      # s per request outside the engine
kv_blocks: 100000               # 16-token blocks: there is no KV cache, so room for everybody
max_num_seqs: 256               # requests running at once
max_num_batched_tokens: 2048    # tokens an iteration may compute
quality: -4.0                   # log-odds against the mean opponent; guess: a careful judge prefers random words once in fifty times
async_scheduling: 0             # 1 = an iteration is planned a step ahead
provenance: derived                   # measured | derived | roofline
error: 0.5                      # share, not measured: an estimate
source: "what it stands for: WWW.Serve's random responders, which answer at once and lose their duels; the paper states no figures for them"
