"""The model test of the promises about backups and replicas; see ../README.md."""
