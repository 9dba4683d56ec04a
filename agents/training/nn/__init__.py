"""Parts of networks: their inputs, activations and action heads."""
