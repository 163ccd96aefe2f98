"""Long drills and measurements, with their loads. `scripts` runs them, and the tests run short forms of some."""
