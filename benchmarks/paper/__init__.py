"""Comparisons with WWW.Serve that `wwwserve benchmark benchmark=paper` does not cover."""
