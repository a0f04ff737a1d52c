"""Servers and processes for the tests of the relays."""
