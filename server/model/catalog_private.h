/* What the files of the catalog share. See backup_catalog.h. */
#ifndef COVEY_SERVER_MODEL_CATALOG_PRIVATE_H
#define COVEY_SERVER_MODEL_CATALOG_PRIVATE_H

#include "backup_catalog.h"

/* From the last backup to the first. */
void catalog__sort(struct stored **backups, size_t count);

#endif
