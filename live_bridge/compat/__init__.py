"""Modules of earlier releases whose names are spread over several today. Only old programs import them, by `MOVED`."""
