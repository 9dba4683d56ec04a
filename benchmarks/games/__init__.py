"""The open market and the dispatch game: what is learned, and what each head is worth."""
