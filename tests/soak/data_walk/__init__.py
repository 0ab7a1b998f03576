"""A random walk over the operations that change or copy data. See ../README.md."""
