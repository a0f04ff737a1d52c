"""Runs seeded random programs on Quorate and on RabbitMQ, and compares what a client sees."""
