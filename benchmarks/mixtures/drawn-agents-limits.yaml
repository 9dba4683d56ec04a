# drawn-agents with the limits of a trading node
defaults: [drawn-agents]
name: drawn-agents-limits
limits: {target_attainment: 0.99}
