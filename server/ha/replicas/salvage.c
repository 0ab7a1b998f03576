/* See salvage.h. */
#include "salvage.h"

#include "lost_copy.h"
#include "server/services/instances/policy/rest_mark.h"
#include "server/services/volumes/bindings.h"
#include "server/services/volumes/devices.h"

static void add_volume(struct followers *list, const struct volume *volume, struct arena *arena)
{
    for (size_t i = 0; i < list->count; i++) {
        if (list->volumes[i].id == volume->id) {
            return;
        }
    }
    list->volumes = arena_grow(arena, list->volumes, list->count, sizeof *volume);
    list->volumes[list->count++] = *volume;
}

int salvage_list_volumes(struct sql *sql, const struct instance *instance, struct arena *arena, struct followers *out,
                         struct error *err)
{
    struct volume *attached = NULL;
    size_t count = 0;
    if (followers_load(sql, instance, arena, out, err) != STATUS_OK ||
        volumes_attached(sql, instance->project_id, instance->member, &instance->expanded.devices, arena, &attached,
                         &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (!attached[i].remote) {
            add_volume(out, &attached[i], arena);
        }
    }
    return STATUS_OK;
}

/* Adapts the instance to what the replica has. */
static int accept_flaws(struct sql *sql, const struct instance *instance, const struct replica *replica,
                        struct replica_choice *choice, struct arena *arena, struct error *err)
{
    struct instance *next = &choice->next;
    struct device_set others;
    const char *pool = NULL;
    next->own = (struct spec){0};
    spec_overlay(&next->own, &instance->own, arena);
    if (replica->state == REPLICA_DAMAGED) {
        sentences_add(&choice->flaws, "The replica differs from its source, so some of its files are damaged", arena);
    }
    if (instance_assume_pool(sql, next, replica->pool_id, arena, &pool, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pool != NULL) {
        sentences_add(&choice->flaws, arena_printf(arena, "The instance returns to its former storage pool %s", pool),
                      arena);
    }
    if (followers_devices_on(sql, instance, &choice->volumes, replica->member, arena, &others, err) != STATUS_OK ||
        instance_detach_missing(sql, next, &others, replica->member, &choice->flaws, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    next->expanded = (struct spec){0};
    if (instance_expand(sql, next->profile_ids, next->profile_count, &next->own, &next->expanded, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    disks_keep(&next->expanded.devices, &instance->expanded.devices);
    return STATUS_OK;
}

/* Other instances may have written to such a volume, even while this one was stopped. */
static int note_unreplicated(struct sql *sql, const struct instance *instance, struct replica_choice *choice,
                             struct arena *arena, struct error *err)
{
    struct followers followers;
    if (followers_load(sql, instance, arena, &followers, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < choice->volumes.count; i++) {
        const struct volume *one = &choice->volumes.volumes[i];
        if (!volumes_contain(followers.volumes, followers.count, one->id)) {
            sentences_add(&choice->flaws,
                          arena_printf(arena,
                                       "Volume %s/%s is no longer replicated. The instance gets the replica's earlier "
                                       "copy, and later writes by any instance stay behind on %s",
                                       one->pool, one->name, instance->member_name),
                          arena);
        }
    }
    return STATUS_OK;
}

/* Replaces the choice if the replica qualifies at this level. */
static int try_replica(struct sql *sql, const struct replica_wish *wish, const struct replica *replica,
                       enum salvage_level level, struct arena *arena, struct replica_choice *out, struct error *err)
{
    struct replica_choice trial = {.level = level, .next = *wish->instance};
    struct followers local;
    if (salvage_list_volumes(sql, wish->instance, arena, &local, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < local.count; i++) {
        if (replica_parts_find(&out->assessment.parts, replica->member, local.volumes[i].id, 0) != NULL) {
            add_volume(&trial.volumes, &local.volumes[i], arena);
        }
    }
    if ((level == SALVAGE_AS_IS && accept_flaws(sql, wish->instance, replica, &trial, arena, err) != STATUS_OK) ||
        replicas_assess_salvage(sql, &trial.next, wish->online, &trial.volumes, arena, &trial.assessment, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    trial.chosen = replica_choose(&trial.assessment, replica->member);
    if (trial.chosen == NULL) {
        return STATUS_OK;
    }
    const struct placement_member *host = placement_member_of(&trial.assessment.place, replica->member);
    if (host->fit.answer == FIT_NO) {
        sentences_add(&trial.flaws,
                      arena_printf(arena, "The instance may not start or work on %s: %s", host->name,
                                   fit_explain(&host->fit, arena)),
                      arena);
    }
    *out = trial;
    return note_unreplicated(sql, wish->instance, out, arena, err);
}

static int try_level(struct sql *sql, const struct replica_wish *wish, enum salvage_level level, struct arena *arena,
                     struct replica_choice *out, struct error *err)
{
    for (size_t i = 0; level <= wish->level_max && out->chosen == NULL && i < out->assessment.count; i++) {
        const struct replica_status *one = &out->assessment.items[i];
        if ((wish->member == 0 || wish->member == one->replica->member) && (!one->faulty || level == SALVAGE_AS_IS) &&
            try_replica(sql, wish, one->replica, level, arena, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int replica_choice_make(struct sql *sql, const struct replica_wish *wish, struct arena *arena,
                        struct replica_choice *out, struct error *err)
{
    *out = (struct replica_choice){.next = *wish->instance};
    if (replicas_assess(sql, wish->instance, wish->online, NULL, arena, &out->assessment, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < wish->failed_count; i++) {
        struct placement_member *failed = placement_member_of(&out->assessment.place, wish->failed[i]);
        if (failed != NULL) {
            failed->excluded = VERDICT_START_FAILED;
        }
    }
    out->chosen = replica_choose(&out->assessment, wish->member);
    if (out->chosen != NULL) {
        return followers_load(sql, wish->instance, arena, &out->volumes, err);
    }
    if (try_level(sql, wish, SALVAGE_COMPLETE, arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    return try_level(sql, wish, SALVAGE_AS_IS, arena, out, err);
}

int replica_choice_sharers(struct sql *sql, const struct replica_choice *choice, struct sharers *out,
                           struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < choice->volumes.count; i++) {
        if (lost_host_add_sharers(sql, &choice->volumes.volumes[i], choice->next.id, out, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int replica_choice_risk(struct sql *sql, const struct replica_choice *choice, struct removal_risk *out,
                        struct arena *arena, struct error *err)
{
    struct sharers sharers = {0};
    bool fenced = false;
    if (lost_host_fences(sql, &choice->next, &fenced, err) != STATUS_OK ||
        replica_choice_sharers(sql, choice, &sharers, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool may_run = !fenced && rest_mark(&choice->next.power) == 0;
    out->needs_promotion = choice->level != SALVAGE_NONE && (may_run || sharers.unfenced != NULL);
    return STATUS_OK;
}
