"""Installs the chart on Kubernetes and keeps it under load."""
