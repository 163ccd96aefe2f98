"""The drill of scripts/drill captures. `steps` has its course, and the other modules have what takes part in it."""
