/* See listing.h. */
#include "listing.h"

#include "former.h"
#include "inventory.h"
#include "proto/core/time_units.h"
#include "server/services/backups/maintenance/verdicts.h"
#include <string.h>

/* Returns why verdicts are unknown, or NULL. */
static const char *read_verdicts(const struct bucket *bucket, struct stored *backups, size_t count, struct arena *arena)
{
    const char *obstacle = NULL;
    const struct verdict *verdicts = verdicts_read(bucket, backups, count, arena, &obstacle);
    for (size_t i = 0; i < count; i++) {
        backups[i].verdict = verdicts[i];
        backups[i].target = bucket->name;
    }
    return obstacle;
}

int listing_read_below(const struct bucket *bucket, const char *prefix, struct arena *arena, struct backup_catalog *out,
                       struct error *err)
{
    struct stored *backups = NULL;
    size_t count = 0;
    if (bucket_list(bucket, prefix, arena, &backups, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    read_verdicts(bucket, backups, count, arena);
    *out = catalog_build(backups, count, time_unix_ns() / NS_PER_MS, arena);
    return STATUS_OK;
}

int listing_read_all(const struct bucket *bucket, struct arena *arena, struct backup_catalog *out, struct error *err)
{
    return listing_read_below(bucket, "", arena, out, err);
}

static void read_other(struct other_target *target, bool is_brief, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (bucket_of_target(target->name, arena, &target->bucket, &err) != STATUS_OK) {
        target->problem = arena_strdup(arena, err.text);
        return;
    }
    if (is_brief && *target->bucket.url != '\0') {
        target->problem = inventory_state_of(&(struct stored_object){.target = target->name}, arena).unlisted;
    }
    if (target->problem == NULL && listing_read_all(&target->bucket, arena, &target->catalog, &err) != STATUS_OK) {
        target->problem = arena_strdup(arena, err.text);
    }
}

size_t listing_read_others(const char *name, bool is_brief, struct arena *arena, struct other_target **out)
{
    const char **names = NULL;
    const size_t name_count = bucket_target_names(arena, &names);
    size_t count = 0;
    *out = arena_alloc(arena, (name_count + 1) * sizeof **out);
    for (size_t i = 0; i < name_count; i++) {
        if (!str_eq(names[i], name)) {
            (*out)[count].name = names[i];
            read_other(&(*out)[count++], is_brief, arena);
        }
    }
    return count;
}

const char *listing_explain_problem(const struct other_target *target, struct arena *arena)
{
    return arena_printf(arena,
                        "It is not known whether the target %s has newer backups, because it cannot be read (%s)",
                        target->name, target->problem);
}

int listing_read_own(const struct bucket *bucket, struct arena *arena, struct backup_catalog *out, struct error *err)
{
    struct listing listing = {.bucket = bucket, .arena = arena};
    if (listing_add_own(&listing, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = listing_finish(&listing);
    return STATUS_OK;
}

int listing_add(struct listing *listing, const char *prefix, struct error *err)
{
    const char *below = strchr(prefix, '/');
    struct stored *found = NULL;
    size_t count = 0;
    covey_assert(below != NULL);
    if (former_list_all(listing->bucket, prefix, listing->arena, &found, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct stored *all = arena_alloc(listing->arena, (listing->count + count + 1) * sizeof *all);
    size_t total = 0;
    for (size_t i = 0; i < listing->count; i++) {
        if (!str_prefix(strchr(listing->backups[i].key, '/'), below)) {
            all[total++] = listing->backups[i];
        }
    }
    for (size_t i = 0; i < count; i++) {
        all[total++] = found[i];
    }
    listing->cluster = arena_strndup(listing->arena, prefix, (size_t)(below - prefix));
    listing->backups = all;
    listing->count = total;
    return STATUS_OK;
}

int listing_add_own(struct listing *listing, struct error *err)
{
    struct stored_name own = {0};
    if (upload_identify(&own, listing->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return listing_add(listing, arena_printf(listing->arena, "%s/", own.cluster), err);
}

/* The listing keeps the IDs of the keys, under which the target has the verdicts. */
struct backup_catalog listing_preview(const struct listing *listing)
{
    struct stored *backups = arena_alloc(listing->arena, (listing->count + 1) * sizeof *backups);
    for (size_t i = 0; i < listing->count; i++) {
        backups[i] = listing->backups[i];
        backups[i].name.cluster = listing->cluster;
    }
    return catalog_build(backups, listing->count, time_unix_ns() / NS_PER_MS, listing->arena);
}

struct backup_catalog listing_finish(struct listing *listing)
{
    listing->obstacle = read_verdicts(listing->bucket, listing->backups, listing->count, listing->arena);
    return listing_preview(listing);
}
