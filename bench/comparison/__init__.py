"""Programs side by side: `nodes` runs them, `measures` loads them, and `__main__` takes turns and prints."""
