# The markets of preset=node: those of providers.yaml, with all limits and the forecasts of a default node
defaults: [providers]
name: nodes
size_estimator: true
limits: {make_or_buy: true, check_prices: true}
