"""Paced vLLM: real vLLM whose executor runs no model, and takes as long for each step as a serving profile says.

This package runs in vLLM's Python, so it imports nothing of ours but `wwwserve.market`.
"""
