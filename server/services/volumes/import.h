/* What the index of a custom volume's backup says about the volume, and its admission. */
#ifndef COVEY_SERVER_VOLUMES_IMPORT_H
#define COVEY_SERVER_VOLUMES_IMPORT_H

#include "volumes.h"
#include <jansson.h>

struct volume_import { /* in the arena */
    struct settings config;
    bool block;
    struct volume_snapshot *snapshots; /* name and config */
    size_t snapshot_count;
};

/* Reads the `config` object of the index, after checking its counts. Call it before the transaction. */
int volume_import_read(const json_t *index_config, struct arena *arena, struct volume_import *out, struct error *err);

/* Inside a transaction: admits the import as the volume that `place` names (pool, project, name and member). */
int volume_import_admit(struct sql *sql, const struct volume_import *import, const struct volume_filter *place,
                        const struct caller *caller, struct arena *arena, struct error *err);

/* The keys of a `config` object in the index that the volume or snapshot gets in a pool of this driver. Invalid
 * values, which only an administrator's backup can have after the admission, are left out and logged. */
void volume_import_config(const json_t *config, const char *driver, struct arena *arena, struct settings *out);

#endif
