/* Evacuating a member: its instances leave one after another, in order of project and name, or are stopped where they are. */
#include "steps.h"

#include "server/cluster/cluster.h"
#include "server/core/base/keys.h"
#include "server/services/instances/relocate.h"
#include "server/services/volumes/remote.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    TARGETS_MAX = 5, /* that may die while they take one instance */
    TARGET_POLL_MS = 200,
};

struct choice {
    struct transfer *transfer;
    const uint64_t *but; /* members that are not to have it */
    size_t but_count;
    struct relocation relocation;
    char *target_name;
};

/* The member is evacuated, so it is no candidate itself. */
static int write_choice(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct choice *in = ud;
    const struct placement_query *query = &in->relocation.query;
    int status = relocation_decide(sql, &in->relocation, op_uuid(in->transfer->op), err);
    if (status == STATUS_OK && query->member != 0) {
        in->target_name = arena_strdup(in->relocation.arena, placement_member_of(query, query->member)->name);
    }
    return status;
}

/* The scriptlet's word, then the choice; again when the member that it named takes nothing any more. */
static int choose(struct choice *in, struct error *err)
{
    int status = STATUS_OK;
    unsigned tries = 0;
    do {
        status = relocation_consult(&in->relocation, NULL, err);
        status = status == STATUS_OK ? daemon_write(the_daemon, NULL, write_choice, in, NULL, NULL, NULL, err) : status;
    } while (status == STATUS_OK && in->relocation.unsuitable && ++tries < RELOCATION_TRIES_MAX);
    return status;
}

static bool is_barred(const struct choice *in, uint64_t member)
{
    bool barred = false;
    for (size_t i = 0; i < in->but_count; i++) {
        barred = barred || in->but[i] == member;
    }
    return barred;
}

/* Leaves those that talk to this leader at the moment: who has just died counts as online for a while. The number of those that do not. */
static size_t keep_ready(struct choice *in)
{
    struct online_members *online = &in->relocation.query.online;
    size_t kept = 0, away = 0;
    for (size_t i = 0; i < online->count; i++) {
        const bool ready = attach_member_ready(online->ids[i]), barred = is_barred(in, online->ids[i]);
        if (ready && !barred) {
            online->ids[kept++] = online->ids[i];
        }
        away += !ready && !barred;
    }
    online->count = kept;
    return away;
}

/* Where the instance goes; counted anew for each one, so that they spread. Members that are about to find a new leader are waited for if nobody else may take it. */
static int find_target(struct choice *in, struct error *err)
{
    int64_t until = time_mono_ms() + config_int("cluster.offline_threshold") * 1000;
    for (;;) {
        online_members(&in->relocation.query.online, in->relocation.arena);
        size_t away = keep_ready(in);
        int status = choose(in, err);
        if (status != STATUS_OK || in->relocation.query.member != 0 || away == 0 || time_mono_ms() >= until) {
            return status;
        }
        usleep(TARGET_POLL_MS * 1000);
    }
}

int held_move_away(struct transfer *transfer, struct held *held, const uint64_t *but, size_t but_count, bool *moved, struct error *err)
{
    struct choice in = {.transfer = transfer, .but = but, .but_count = but_count, .relocation = {.instance = held->instance, .arena = &held->arena}};
    struct placement_query *query = &in.relocation.query;
    query->reason = REASON_EVACUATION;
    query->group = settings_get(&held->instance->own.config, "volatile.cluster.group");
    int status = STATUS_OK;
    for (unsigned tries = 0; tries < TARGETS_MAX; tries++) {
        status = find_target(&in, err);
        if (status != STATUS_OK || query->member == 0) {
            return status;
        }
        transfer_progress(transfer, "Migrating", held->instance, "to", in.target_name);
        status = held_move(transfer, held, query->member, err);
        *moved = status == STATUS_OK;
        if (*moved || transfer_continues(err)) {
            return status;
        }
        usleep(TARGET_POLL_MS * 1000); /* the end of its stream is told a moment later */
        if (attach_member_ready(query->member) && status != STATUS_PERMISSION_DENIED) { /* that one: evacuated, too */
            return error_prefix(err, "Failed to migrate instance \"%s\" in project \"%s\"", held->instance->name, held->instance->project);
        }
        log_warn("evacuation.target", "instance=%s project=%s member=%s error=\"%s\"", held->instance->name, held->instance->project, in.target_name, err->text);
    }
    return status;
}

static int move_away(struct transfer *transfer, struct held *held, bool ran, struct error *err)
{
    bool moved = false;
    int status = held_move_away(transfer, held, NULL, 0, &moved, err);
    if (status == STATUS_OK && !moved) {
        log_warn("evacuation.stays", "instance=%s project=%s why=\"No suitable cluster member could be found\"", held->instance->name, held->instance->project);
        return STATUS_OK;
    }
    if (status != STATUS_OK || !evacuation_starts(ran, &held->instance->expanded.config)) {
        return status;
    }
    if (held->instance->member_state == MEMBER_EVACUATED) { /* since the choice: it starts when that member is restored, or this one */
        log_warn("evacuation.stopped", "instance=%s project=%s why=\"member %s was evacuated, too\"", held->instance->name, held->instance->project, held->instance->member_name);
        return STATUS_OK;
    }
    return held_start(transfer, held, err);
}

static int evacuate_one(struct transfer *transfer, const struct instance_name *name, bool alone, struct error *err)
{
    struct held held;
    const char *blocking = NULL;
    bool ran = false;
    int status = held_take(transfer, name, &held, err);
    if (status == STATUS_OK && held.instance->member == transfer->member) {
        enum evacuation_way way = evacuation_decide(transfer->mode, alone, &held.instance->expanded, transfer->remote_pools, &blocking);
        if (blocking != NULL) {
            log_warn("evacuation.stays", "instance=%s project=%s why=\"device %s cannot be moved\"", name->name, name->project, blocking);
        }
        status = held_stop(transfer, &held, true, way == EVACUATION_FORCE_STOP, &ran, err);
        status = status == STATUS_OK && way == EVACUATION_MIGRATE ? move_away(transfer, &held, ran, err) : status;
    }
    held_release(&held);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status; /* deleted meanwhile */
}

static int evacuate_all(struct transfer *transfer, struct error *err)
{
    struct instance_name *list = NULL;
    size_t count = 0;
    bool alone = cluster_of_one();
    int status = transfer_find_pools(transfer, err);
    status = status == STATUS_OK && transfer->again ? transfer_start_moved(transfer, held_start, err) : status;
    status = status == STATUS_OK ? transfer_list(transfer, false, &list, &count, err) : status; /* after the change of state: nothing comes any more */
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = evacuate_one(transfer, &list[i], alone, err);
    }
    return status == STATUS_OK && !alone ? remote_volumes_hand_on(transfer->member, err) : status; /* its host may be switched off next */
}

int evacuate_run(struct op *op, struct error *err)
{
    struct transfer transfer;
    int status = transfer_open(op, &transfer, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = transfer_begin(&transfer, MEMBER_EVACUATED, err);
    if (status == STATUS_OK) {
        status = evacuate_all(&transfer, err);
        if (status == STATUS_OK) {
            transfer_event(&transfer, "cluster-member-evacuated");
            return STATUS_OK;
        }
        status = transfer_undo(&transfer, MEMBER_CREATED, err);
    } else if (!transfer.again) {
        return status; /* refused */
    }
    if (!transfer_continues(err)) { /* failed, now or in an earlier run: what was stopped here runs again; a member that is away does that itself from now on */
        struct error ignored = ERROR_INIT;
        restart_stopped(&transfer, true, &ignored);
    }
    return status;
}
