/* See source_table.h. */
#include "source_table.h"

#include "proto/core/hint.h"
#include "server/services/transfer/migration.h"
#include <stdcountof.h>
#include <string.h>

const struct instance_source *source_find(const Covey__V1__InstanceSource *source)
{
    static const struct {
        const char *type;
        bool needs_server;
        const struct instance_source *source;
    } table[] = {
        {"none", false, &source_none},           {"image", true, &source_remote_image},
        {"image", false, &source_image},         {"copy", false, &source_copy},
        {"migration", false, &source_migration}, {SOURCE_BACKUP, false, &source_backup},
        {SOURCE_DISKS, false, &source_disks},
    };
    if (source != NULL && source->keep_identity && strcmp(source->type, "none") == 0) {
        return &source_placeholder;
    }
    for (size_t i = 0; source != NULL && i < countof(table); i++) {
        if (strcmp(source->type, table[i].type) == 0 && (!table[i].needs_server || !str_empty(source->server))) {
            return table[i].source;
        }
    }
    return NULL;
}

int source_check(const Covey__V1__InstanceSource *source, struct error *err)
{
    const struct instance_source *found = source_find(source);
    if (found == NULL || found == &source_backup || found == &source_disks) {
        return error_invalid_choice(err, "source.type", "image copy migration none", "Unknown source type %.64s",
                                    source != NULL ? source->type : "");
    }
    if (source->keep_identity && found != &source_migration && found != &source_placeholder) {
        return error_invalid(err, "source.keep_identity",
                             "source.keep_identity: only a migration or an empty instance can set it");
    }
    if (found == &source_placeholder && (source->n_snapshots > 0 || source->hard_links.len > 0)) {
        return error_invalid(err, "source", "source.snapshots and source.hard_links need a migration");
    }
    if (!source->keep_identity && (source->n_snapshots > 0 || source->hard_links.len > 0)) {
        return error_invalid(err, "source", "source.snapshots and source.hard_links need keep_identity");
    }
    return found->check != NULL ? found->check(source, err) : STATUS_OK;
}

Covey__V1__InstanceSource *source_stored(const Covey__V1__InstanceSource *source, const char **metadata,
                                         struct arena *arena)
{
    Covey__V1__InstanceSource *out = arena_alloc(arena, sizeof *out);
    covey__v1__instance_source__init(out);
    out->type = source->type;
    out->mode = source->mode;
    out->source = source->source;
    out->project = source->project;
    out->instance_only = source->instance_only;
    out->container_only = source->container_only;
    out->override_snapshot_profiles = source->override_snapshot_profiles;
    out->refresh_exclude_older = source->refresh_exclude_older;
    out->replace = source->replace;
    out->keep_identity = source->keep_identity;
    out->share_volumes = source->share_volumes;
    out->allow_inconsistent = source->allow_inconsistent;
    out->operation = source->operation;
    out->certificate = source->certificate;
    out->snapshots = source->snapshots;
    out->n_snapshots = source->n_snapshots;
    out->hard_links = source->hard_links;
    out->websockets = source->websockets;
    out->n_websockets = source->n_websockets;
    if (source_is_pushed(source)) {
        out->websockets = migration_new_secrets(&covey__v1__instance_source__websockets_entry__descriptor,
                                                &out->n_websockets, metadata, arena);
    }
    return out;
}

bool source_is_migration(const Covey__V1__InstanceSource *source)
{
    return source_find(source) == &source_migration;
}

bool source_is_pushed(const Covey__V1__InstanceSource *source)
{
    return source_is_migration(source) && strcmp(source->mode, "push") == 0;
}

bool source_has_snapshots(const Covey__V1__InstanceSource *source)
{
    return !source->instance_only && !source->container_only;
}
