"""The random life of a real cluster. docs/contribute/life.md describes it."""
