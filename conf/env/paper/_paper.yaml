# What WWW.Serve's experiments have in common (arXiv 2603.20661)
defaults: [_base, _lab]
arrivals_until_s: 750  # s, as in the paper's runs; every deadline of up to 450 s lies inside the horizon
request_slots: 1024
duel_slots: 128
engine_jitter: 0       # one machine
reward: {credit: 0.5}
workloads:
  reasoning:
    # Unpublished. output_median is fitted to the latency of single nodes in setting 1: python -m benchmarks.paper latencies
    # The prompts and the ratio of output_p95 to the median are those of the table `reasoning`
    lengths: {prompt_median: 75, prompt_p95: 203, output_median: 7010, output_p95: 40308}
    slo_s: 250         # the paper sweeps 200 to 450
    max_tokens: 8192   # as in the paper
    service_tier: flex
