"""Runs a node under a memory cap, with a hostile namespace and its neighbour."""
