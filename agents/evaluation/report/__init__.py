"""The report of a run. summary.py compares its policy with others, behaviour.py records what it does, and figure.py draws both."""
