"""Regular expressions for the refusals that protect volumes."""
TAKEN = "already has a volume of that name|already exists|already in use"  # at the destination
NO_COMPANION = "cannot be rolled back to"
STAYS = "does not have the storage volume|belongs to"  # a volume that does not follow its instance
NOT_COPIED = "is not copied, because"
FOREIGN = "belongs to"  # for a disk that nobody has pointed at another instance's own volume
MISSING = "not found|does not have the storage volume"  # a volume that a request names
