"""Comparisons with WWW.Serve that `wwwserve evaluate --suite paper` does not cover."""
