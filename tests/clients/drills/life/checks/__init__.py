"""What a calm period and the end of a life judge. `calm.py` runs the other files' checks."""
