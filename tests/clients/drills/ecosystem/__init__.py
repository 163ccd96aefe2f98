"""Frameworks from their published jars, with exactly-once delivery through crashes. `site` has what they share."""
