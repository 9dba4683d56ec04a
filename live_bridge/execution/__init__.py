"""A request in flight, its attempts and its answer. It does not know who executes them, or who pays."""
