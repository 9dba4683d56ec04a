"""Measures `wwwserve plan`: its predictions against nodes, its time and memory, and what fine-tuning gains."""
