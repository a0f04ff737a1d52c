"""Runs the servers and the drivers, and inspects the servers without a client."""
