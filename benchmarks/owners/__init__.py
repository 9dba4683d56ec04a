"""What an owner gains by joining a market, under the limits of a trading node."""
