# Setting 1 of WWW.Serve (arXiv 2603.20661): four equal providers, two of them busy in turn
# source    nodes: the paper's appendix; arrivals: tests/generate_poisson.py of the released code, the one version in which only
#           nodes 1 and 4 switch between high and low, as the paper says
# inferred  lengths of answers (_paper.yaml); the engines, which are roofline estimates (conf/serving)
# reported  mean latency 200.4 s single, 188.4 s centralised, 184.4 s WWW.Serve
defaults: [_paper]
name: paper-1
providers:
  - count: 1  # 1/4 requests/s, then 1/20
    profiles: [rtx6000ada_qwen3_8b]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: requests_per_s, schedule: [[300, 0.25, 0.25], [750, 0.05, 0.05]]}
  - count: 2  # 1/20 requests/s
    profiles: [rtx6000ada_qwen3_8b]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: requests_per_s, schedule: [[750, 0.05, 0.05]]}
  - count: 1  # 1/20 requests/s, then 1/4
    profiles: [rtx6000ada_qwen3_8b]
    regions: [lab]
    workloads: [reasoning]
    demand: {unit: requests_per_s, schedule: [[450, 0.05, 0.05], [750, 0.25, 0.25]]}
