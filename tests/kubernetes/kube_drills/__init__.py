"""Drills in a real Kubernetes, each under load. scripts/test-kubernetes runs them."""
