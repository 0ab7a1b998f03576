/* Starts this member's listed instances while it has no leader. One task runs from the daemon's start until the
 * ordinary automatic starts are done, because the first leader may be lost before that. */
#include "private.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "outcomes.h"
#include "proto/core/speedup.h"
#include "server/agent/instance/own_runs.h"
#include "server/agent/registry/statuses.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/phase.h"
#include "server/services/instances/run/power.h"

enum {
    LEADER_GRACE_MS = 10 * 1000, /* for an election, and for other members that are booting too */
    LEADER_ANSWER_MS = 5000,
    PASS_GAP_MS = 1000,
    RETRY_MS = 10 * 1000, /* between rounds of starts */
    DELAY_S_MAX = 3600,   /* as for the ordinary starts */
};

static int64_t next_round_ms; /* belongs to the task */

static bool leader_answers(struct arena *arena)
{
    const Covey__Internal__V1__ListPowerStatesRequest request = COVEY__INTERNAL__V1__LIST_POWER_STATES_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    return daemon_phase() == DAEMON_READY &&
           call_own_dispatcher(&(struct rpc_options){.timeout_ms = LEADER_ANSWER_MS}, "covey.internal.v1.Power",
                               "ListPowerStates", &request.base, &answer, arena, ERROR_IGNORED) == STATUS_OK;
}

static bool autostart_is_done(struct arena *arena)
{
    Covey__Internal__V1__ListInstancesResponse *host = NULL;
    return power_list_host(daemon_id(the_daemon), arena, &host, ERROR_IGNORED) == STATUS_OK && host->autostart_done;
}

/* ---- which instances start ---- */

static const InstanceStatus *find_status(InstanceStatus *const *all, size_t count, const BootEntry *entry)
{
    for (size_t i = 0; i < count; i++) {
        if (str_eq(all[i]->name, entry->name) && str_eq(all[i]->project, entry->project)) {
            return all[i];
        }
    }
    return NULL;
}

/* The host learns of a stop before the list does. */
static const char *find_obstacle(const BootEntry *entry, const InstanceStatus *status)
{
    if (!str_empty(entry->obstacle)) {
        return entry->obstacle;
    }
    if (status == NULL || entry->spec == NULL) {
        return "it was moved, renamed or deleted";
    }
    if (status->final_stop) {
        return "it was stopped";
    }
    return status->halted ? "it has exited since the host's boot" : NULL;
}

/* Returns the entries that are to start, and sets the outcomes of the others. */
static BootList select_due(const BootList *list, struct arena *arena)
{
    const BootList *starts = boot__load(BOOT_FILE_STARTS, arena);
    BootList due = COVEY__INTERNAL__V1__BOOT_LIST__INIT;
    InstanceStatus **all = NULL;
    size_t count = 0;
    host_instances_for_leader(the_daemon->host, arena, &all, &count);
    for (size_t i = 0; i < list->n_entries; i++) {
        const BootEntry *entry = list->entries[i], *start = boot__find(starts, entry);
        if (entry->member != list->member) {
            continue;
        }
        const InstanceStatus *status = find_status(all, count, entry);
        const char *obstacle = find_obstacle(entry, status);
        if (status != NULL && status->status_code != CODE_STOPPED) {
            if (start != NULL) {
                boot__set_outcome(entry->project, entry->name, BOOT_STARTED, NULL);
            }
        } else if (obstacle != NULL) {
            boot__set_outcome(entry->project, entry->name, BOOT_SKIPPED, obstacle);
        } else {
            covey_assert(status != NULL);
            entry->spec->generation = status->generation; /* the host refuses the start after a leader's stop */
            boot__append(&due, entry, arena);
        }
    }
    return due;
}

/* ---- starting ---- */

/* This comes before the start, so that no instance can escape the leader's decision. Sets the start's operation. */
static int record_start(const BootEntry *entry, struct arena *arena, struct error *err)
{
    const BootList *before = boot__load(BOOT_FILE_STARTS, arena);
    const BootEntry *earlier = boot__find(before, entry);
    if (earlier != NULL) {
        entry->spec->operation = earlier->operation;
        return STATUS_OK;
    }
    BootList after = COVEY__INTERNAL__V1__BOOT_LIST__INIT;
    BootEntry start = *entry;
    char operation[37];
    uuid_new(operation);
    start.spec = NULL;
    start.operation = entry->spec->operation = arena_strdup(arena, operation);
    after.member = before->member;
    for (size_t i = 0; i < before->n_entries; i++) {
        boot__append(&after, before->entries[i], arena);
    }
    boot__append(&after, &start, arena);
    return boot__store_starts(&after, arena, err);
}

static bool start_entry(const BootEntry *entry, struct arena *arena)
{
    struct error err = ERROR_INIT;
    entry->spec->automatic_start = true;
    if (record_start(entry, arena, &err) != STATUS_OK ||
        host_run_start(the_daemon->host, entry->spec, arena, &err) != STATUS_OK) {
        boot__set_outcome(entry->project, entry->name, BOOT_FAILED, err.text);
        return false;
    }
    boot__set_outcome(entry->project, entry->name, BOOT_STARTED, NULL);
    return true;
}

/* Returns the time until the next round. A change of the phase means a leader, a removal or a shutdown. */
static int64_t run_round(enum daemon_phase phase, struct arena *arena)
{
    BootList *list = boot__load(BOOT_FILE_LIST, arena);
    if (select_due(list, arena).n_entries == 0) {
        return RETRY_MS;
    }
    boot__ask_peers(list, arena);
    const BootList due = select_due(list, arena);
    for (size_t i = 0; i < due.n_entries && daemon_phase() == phase; i++) {
        const int64_t delay_s = due.entries[i]->delay_s;
        if (start_entry(due.entries[i], arena) && delay_s > 0) {
            return (delay_s < DELAY_S_MAX ? delay_s : DELAY_S_MAX) * 1000;
        }
    }
    return speedup_shorten(RETRY_MS);
}

static int64_t run_pass(void *ud)
{
    const enum daemon_phase phase = daemon_phase();
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (phase == DAEMON_STOPPING) {
        return BACKGROUND_DONE;
    }
    if (phase == DAEMON_READY && !boot__file_exists(BOOT_FILE_STARTS) && autostart_is_done(&arena)) {
        boot__clear_outcomes();
        return BACKGROUND_DONE;
    }
    if (phase == DAEMON_REMOVED || leader_answers(&arena)) {
        boot__clear_outcomes();
        const bool is_done = boot__hand_over(&arena) && (phase == DAEMON_REMOVED || autostart_is_done(&arena));
        next_round_ms = time_mono_ms() + speedup_shorten(LEADER_GRACE_MS);
        return is_done ? BACKGROUND_DONE : PASS_GAP_MS;
    }
    if (time_mono_ms() >= next_round_ms) {
        const int64_t pause_ms = run_round(phase, &arena);
        next_round_ms = time_mono_ms() + pause_ms;
    }
    return PASS_GAP_MS;
}

/* A server that has left its cluster may get the same member ID in another. */
static void forget_cluster(void)
{
    struct error err = ERROR_INIT;
    if (boot__remove(BOOT_FILE_LIST, &err) != STATUS_OK || boot__remove(BOOT_FILE_STARTS, &err) != STATUS_OK) {
        log_warn("instances.without_quorum", "error=\"%s\"", err.text);
    }
}

void boot__begin(void)
{
    static struct background_task task = {.name = "boot-starts", .run = run_pass};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (!daemon_clustered(the_daemon)) {
        forget_cluster();
        return;
    }
    const BootList *list = boot__load(BOOT_FILE_LIST, &arena);
    if (list->n_entries == 0 && !boot__file_exists(BOOT_FILE_STARTS)) {
        return;
    }
    const BootList due = select_due(list, &arena);
    for (size_t i = 0; i < due.n_entries; i++) {
        boot__set_outcome(due.entries[i]->project, due.entries[i]->name, BOOT_WAITING, NULL);
    }
    next_round_ms = time_mono_ms() + speedup_shorten(LEADER_GRACE_MS);
    background_task_request(&task);
}
