"""The simulator's rules and state. Start reading at step.py; events.py has the event loop, and state.py the tables."""
