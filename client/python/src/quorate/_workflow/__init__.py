"""Runs workflow code. The native engine decides what happens; this calls functions and encodes values."""
