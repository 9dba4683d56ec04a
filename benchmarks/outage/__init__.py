"""Trade without the keeper, and what a purchase costs."""
