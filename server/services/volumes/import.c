/* See import.h. */
#include "import.h"

#include "admission.h"

#include "server/core/base/project.h"
#include "server/services/pools/pools.h"

static void read_config(const json_t *config, struct arena *arena, struct settings *out)
{
    const char *key = NULL;
    json_t *value = NULL;
    json_object_foreach((json_t *)config, key, value)
    {
        settings_set(out, key, json_string_value(value), arena);
    }
}

static void select_keys(const struct settings *all, const char *driver, bool valid_only, struct arena *arena,
                        struct settings *out)
{
    for (size_t i = 0; i < all->count; i++) {
        struct error why = ERROR_INIT;
        const struct settings one = {&all->items[i], 1};
        if (!volume_key_supported(one.items->key, driver)) {
            continue;
        }
        if (valid_only && volume_config_check(&one, &why) != STATUS_OK) {
            log_warn("volume.import", "left_out=\"%s\"", why.text);
            continue;
        }
        settings_set(out, one.items->key, one.items->value, arena);
    }
}

void volume_import_config(const json_t *config, const char *driver, struct arena *arena, struct settings *out)
{
    struct settings all = {0};
    read_config(config, arena, &all);
    select_keys(&all, driver, true, arena, out);
}

int volume_import_read(const json_t *index_config, struct arena *arena, struct volume_import *out, struct error *err)
{
    const json_t *volume = json_object_get(index_config, "volume");
    const json_t *snapshots = json_object_get(index_config, "volume_snapshots");
    *out = (struct volume_import){.block = str_eq(json_string_value(json_object_get(volume, "content_type")), "block"),
                                  .snapshot_count = json_array_size(snapshots)};
    if (volume_admit_counts(json_object_size(json_object_get(volume, "config")), out->snapshot_count, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    read_config(json_object_get(volume, "config"), arena, &out->config);
    out->snapshots = arena_alloc(arena, (out->snapshot_count + 1) * sizeof *out->snapshots);
    for (size_t i = 0; i < out->snapshot_count; i++) {
        const json_t *one = json_array_get(snapshots, i);
        const char *name = json_string_value(json_object_get(one, "name"));
        if (volume_admit_counts(json_object_size(json_object_get(one, "config")), 0, err) != STATUS_OK) {
            return (int)err->code;
        }
        out->snapshots[i] = (struct volume_snapshot){.name = arena_strdup(arena, name != NULL ? name : "")};
        read_config(json_object_get(one, "config"), arena, &out->snapshots[i].config);
    }
    return STATUS_OK;
}

int volume_import_admit(struct sql *sql, const struct volume_import *import, const struct volume_filter *place,
                        const struct caller *caller, struct arena *arena, struct error *err)
{
    struct phased_row pool = {0};
    struct settings defaults = {0};
    struct volume next = {.name = place->name, .member = place->member, .block = import->block};
    if (phased_load(sql, &pool_kind, place->pool, &pool, arena, err) != STATUS_OK ||
        project_using(sql, place->project, "features.storage.volumes", &next.project_id, err) != STATUS_OK) {
        return (int)err->code;
    }
    next.pool_id = pool.id;
    select_keys(&import->config, pool.type, !caller->restricted, arena, &next.config);
    if (volume_add_defaults(sql, &next, pool.type, arena, &defaults, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct volume_admission admission = {.next = &next,
                                               .inherited = &defaults,
                                               .snapshots = import->snapshots,
                                               .snapshot_count = import->snapshot_count,
                                               .project = place->project,
                                               .caller = caller,
                                               .external = true,
                                               .from_backup = true};
    return volume_admit(sql, &admission, err);
}
