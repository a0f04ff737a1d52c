"""Servers, clients and third-party suites for the tests of the Kafka gateway."""
