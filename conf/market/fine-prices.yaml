# The open market with 15 levels of price, each of which applies at once
defaults: [open]
price_levels: [0.5, 1, 1.5, 2, 2.5, 3, 3.5, 4, 4.5, 5, 5.5, 6, 6.5, 7, 7.5]  # markups
markup_s: 0                                                                  # s
