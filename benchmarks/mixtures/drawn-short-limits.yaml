# drawn-short with the limits of a trading node
defaults: [drawn-short]
name: drawn-short-limits
limits: {target_attainment: 0.99}
