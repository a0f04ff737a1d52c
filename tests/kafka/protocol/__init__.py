"""Our own tests of the Kafka protocol, with real clients and with raw requests."""
