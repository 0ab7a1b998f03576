"""The drill of tests/soak/drill."""
