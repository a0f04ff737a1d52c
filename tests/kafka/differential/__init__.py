"""Sends random programs to Quorate and to Apache Kafka, and compares the results."""
