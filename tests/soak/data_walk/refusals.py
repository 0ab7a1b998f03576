"""Regular expressions for the refusals that protect volumes."""
TAKEN = "already has a volume of that name|already exists|already in use"  # at the destination
NO_COMPANION = "cannot be rolled back to"
STAYS = "does not have the storage volume|belongs to another instance"  # a volume that does not follow its instance
NOT_COPIED = "is not copied, because"
FOREIGN = "belongs to another instance"  # in an import without the volume's data
MISSING = "not found|does not have the storage volume"  # a volume that a request names
