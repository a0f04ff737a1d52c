"""Servers, clients and third-party suites for the tests of the AMQP gateway."""
