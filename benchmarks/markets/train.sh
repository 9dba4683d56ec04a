#!/usr/bin/env bash
# Trains selfish providers on drawn markets into runs/NAME: five stages, the last of which starts from the mean of two others.
# With POLICY, only adapts that policy to the payment rule.
# usage: train.sh NAME PAYMENT_RULE [POLICY]
set -euo pipefail
command="bash benchmarks/markets/train.sh $1 $2"
small=markets-models,markets-traffic,markets-reasoning,markets-agents
train=(python train.py env=markets "market.payment=$2" output=runs tracking=none curve_seeds=0 eval_seeds=2 quote_search.share=0
    agents.balance_scenarios=true agents.networks=32 "agents.hidden=[96,96]" agents.minibatch=4096)
last=(seed=14 "mixture=[$small,markets-chat,markets-medium]" agents.learning_rate=0.0012 agents.ent_coef=0.001)
if [ $# = 3 ]; then
    exec "${train[@]}" "name=$1" "${last[@]}" agents.steps=2_000_000 "agents.warm_start=$3"
fi
"${train[@]}" "name=$1_1" seed=11 "mixture=[$small]" agents.steps=7_000_000 agents.learning_rate=0.003
"${train[@]}" "name=$1_2" seed=12 "mixture=[$small,markets-large]" agents.steps=5_000_000 agents.learning_rate=0.0015 \
    "agents.warm_start=runs/$1_1"
"${train[@]}" "name=$1_3" seed=13 "mixture=[$small]" agents.steps=10_000_000 agents.learning_rate=0.002 agents.ent_coef=0 \
    "agents.warm_start=runs/$1_2"
"${train[@]}" "name=$1_4" "${last[@]}" agents.steps=14_000_000 "agents.warm_start=runs/$1_3"
python -m benchmarks.markets.average "runs/$1_2" "runs/$1_4" --output "runs/$1_mean" --command "$command"
# long rollouts with gae_lambda=1 halve the needless starts on chats
"${train[@]}" "name=$1_5" seed=15 "mixture=[$small,markets-chat,waves-sessions]" agents.steps=6_000_000 agents.learning_rate=0.0008 \
    agents.ent_coef=0.001 agents.gae_lambda=1 agents.rollout=40 "agents.warm_start=runs/$1_mean"
python -m benchmarks.markets.average "runs/$1_5" --output "runs/$1" --command "$command" # writes the final card
