"""Converts arguments and results to and from JSON, as a handler's signature and annotations describe them."""
