"""Each module has `train(training, on_update)`, and imports one library."""
