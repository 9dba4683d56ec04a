"""Turns a trained network into a policy folder: a reader for each library, ONNX, and the checks."""
