/* The decision of a live move, and the work that it must cancel. See machine_move.h. */
#include "machine_move_private.h"

#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/system/step.h"
#include "server/model/instances/instance_type.h"
#include "transfers_state.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    /* A request may be overtaken by the decision of its move, but not by so many further ones. */
    DECISIONS_REMEMBERED = 256,
    LIST_ANSWER_MS_MAX = 250, /* the watcher thread makes the list */
    WORK_END_MS_MAX = 90 * 1000,
};

/* ---- the runtime ---- */

const struct runtime_live_move *machine_move__runtime(const struct host *host)
{
    const struct runtime *runtime = runtime_find(host, instance_type_name(INSTANCE_TYPE_MACHINE), ERROR_IGNORED);
    covey_assert(runtime != NULL && runtime->live_move != NULL);
    return runtime->live_move;
}

bool machine_move__has_exited(const struct part_owner *machine)
{
    struct error why = ERROR_INIT;
    return machine_move__runtime(machine->host)->probe(machine, 0, NULL, &why) == STATUS_UNAVAILABLE ||
           why.cause == CAUSE_NOBODY_THERE;
}

json_t *machine_move__list_new_root(const struct part_owner *machine, const char *directory)
{
    json_t *all = machine_move__runtime(machine->host)->list_disks(machine), *disks = json_array();
    for (size_t i = 0; i < json_array_size(all); i++) {
        json_t *disk = json_array_get(all, i);
        if (json_is_true(json_object_get(disk, "root"))) {
            json_object_set_new(disk, "directory", json_string(directory));
            json_array_append(disks, disk);
        }
    }
    json_decref(all);
    return disks;
}

/* ---- work in progress ---- */

/* The caller of these two holds the lock of transfers. */
static bool is_decided(const struct host *host, const char *move)
{
    const json_t *decided = host->transfers->decided_moves;
    for (size_t i = 0; i < json_array_size(decided); i++) {
        if (str_eq(json_string_value(json_array_get(decided, i)), move)) {
            return true;
        }
    }
    return false;
}

/* `move` may be NULL for any. */
static bool has_work(const struct host *host, const char *key, const char *move)
{
    for (const struct move_work *work = host->transfers->move_work; work != NULL; work = work->next) {
        if (str_eq(work->machine.key, key) && (move == NULL || str_eq(work->move, move))) {
            return true;
        }
    }
    return false;
}

int machine_move__check_wanted(const struct move_work *work, struct error *err)
{
    struct host *host = work->machine.host;
    transfers__lock(host);
    const bool decided = is_decided(host, work->move);
    transfers__unlock(host);
    if (host->stopping) {
        return error_set(err, STATUS_UNAVAILABLE, "This member is shutting down");
    }
    return decided ? error_set(err, STATUS_ABORTED, "The live move was called off") : STATUS_OK;
}

int machine_move__begin(struct move_work *work, struct host *host, const InstanceSpec *spec, const char *move,
                        struct error *err)
{
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!host__name_ok(move)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid ID of a live move");
    }
    *work = (struct move_work){.machine = {host, instances__key(spec->project, spec->name), 0}, .move = move};
    transfers__lock(host);
    const bool busy = has_work(host, work->machine.key, NULL);
    work->next = host->transfers->move_work;
    host->transfers->move_work = work;
    transfers__unlock(host);
    const int status = busy ? error_because(err, CAUSE_IN_PROGRESS, STATUS_UNAVAILABLE,
                                            "The virtual machine is busy with another live move")
                            : machine_move__check_wanted(work, err);
    if (status != STATUS_OK) {
        machine_move__end(work);
    }
    return status;
}

void machine_move__end(struct move_work *work)
{
    struct host *host = work->machine.host;
    transfers__lock(host);
    struct move_work **at = &host->transfers->move_work;
    while (*at != work) {
        at = &(*at)->next;
    }
    *at = work->next;
    pthread_cond_broadcast(&host->transfers->lock.changed);
    transfers__unlock(host);
    free((char *)work->machine.key);
}

static int cancel_work(const struct part_owner *machine, const char *move, struct error *err)
{
    struct host *host = machine->host;
    const int64_t until = time_mono_ms() + (int64_t)WORK_END_MS_MAX * host_patience;
    transfers__lock(host);
    json_t *decided = host->transfers->decided_moves;
    if (!is_decided(host, move)) {
        json_array_append_new(decided, json_string(move));
    }
    if (json_array_size(decided) > DECISIONS_REMEMBERED) {
        json_array_remove(decided, 0);
    }
    while (has_work(host, machine->key, move) && time_mono_ms() < until) {
        waitable_lock_wait(&host->transfers->lock, HOST_WAIT_SLICE_MS);
    }
    const bool ended = !has_work(host, machine->key, move);
    transfers__unlock(host);
    return ended ? STATUS_OK
                 : error_set(err, STATUS_UNAVAILABLE, "The transfer of the virtual machine has not ended yet");
}

/* ---- the side that continues ---- */

static bool was_paused(const json_t *record)
{
    return json_is_true(json_object_get(record, "paused"));
}

/* Takes the status of a request to QEMU. Nothing remains to be done for a QEMU that has exited. */
static int unless_gone(const struct part_owner *machine, int status, const struct error *why, struct error *err)
{
    if (status == STATUS_OK || machine_move__has_exited(machine)) {
        return STATUS_OK;
    }
    *err = *why;
    return status;
}

int machine_move__resume_source(const struct part_owner *machine, const json_t *record, bool has_sent_state,
                                struct error *err)
{
    struct error why = ERROR_INIT;
    const int status = machine_move__runtime(machine->host)->abandon(machine, was_paused(record), has_sent_state, &why);
    if (unless_gone(machine, status, &why, err) != STATUS_OK) {
        return (int)err->code;
    }
    return unsettled_move__remove(machine->host, machine->key, err);
}

static int run_target(const struct part_owner *machine, const json_t *record, struct error *err)
{
    struct error why = ERROR_INIT;
    if (machine_move__runtime(machine->host)->resume(machine->host, machine->key, was_paused(record), err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    crash_point("machine-move:continued");
    if (devices__started(machine->host, machine->key, 0, &why) != STATUS_OK) {
        log_warn("host.devices", "instance=%s text=\"%s\"", machine->key, why.text);
        devices__restore(machine->host, machine->key, 0); /* what is still missing becomes a health condition */
    }
    return STATUS_OK;
}

/* The supervisor holds the log directory open, so it follows. */
static void rename_logs(const struct host *host, const char *from, const char *to)
{
    char *former = xasprintf("%s/logs/%s", host->state_dir, from), *new = xasprintf("%s/logs/%s", host->state_dir, to);
    if (!str_empty(from) && !str_eq(from, to) && access(former, F_OK) == 0 &&
        (dir_remove_all(new, ERROR_IGNORED) != STATUS_OK || rename(former, new) < 0)) {
        log_warn("machine.logs", "path=%s errno=%d", former, errno);
    }
    free(former);
    free(new);
}

static int record_new_root(struct host *host, struct instance *one, const json_t *record, struct error *err)
{
    const char *volume = part_text(record, "volume");
    rename_logs(host, one->volume, volume);
    char *path = runtime_file(host, one->key, "start.json");
    json_t *start = json_load_file(path, 0, NULL);
    json_object_set_new(start, "volume", json_string(volume));
    char *text = json_dumps(start, 0);
    const int status = text != NULL ? file_write_atomic(path, text, strlen(text), 0600, err) : STATUS_OK;
    free(text);
    json_decref(start);
    free(path);
    registry__lock(host);
    instances__set_volume(one, volume);
    registry__unlock(host);
    if (status != STATUS_OK) {
        return status;
    }
    return devices__replace_root(host, one->key, part_text(record, "directory"), err);
}

static int pivot(const struct part_owner *machine, const json_t *record, struct error *err)
{
    return machine_move__runtime(machine->host)
        ->pivot(machine, part_text(record, "directory"), was_paused(record), err);
}

static int continue_here(struct host *host, struct instance *one, const json_t *record, bool switched,
                         struct error *err)
{
    const struct part_owner machine = {host, one->key, 0};
    const bool pivots = str_eq(part_text(record, "role"), MOVE_BOTH);
    struct error why = ERROR_INIT;
    if (!switched) {
        return machine_move__resume_source(&machine, record, !pivots, err);
    }
    if (unless_gone(&machine, (pivots ? pivot : run_target)(&machine, record, &why), &why, err) != STATUS_OK ||
        (pivots && record_new_root(host, one, record, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return unsettled_move__remove(host, one->key, err);
}

static void publish_status(struct host *host, struct instance *one, bool paused)
{
    registry__lock(host);
    if (one->status == INSTANCE_RUNNING || one->status == INSTANCE_FROZEN) {
        instances__set_status(host, one, paused ? INSTANCE_FROZEN : INSTANCE_RUNNING, one->pid);
    }
    registry__unlock(host);
    instances__note_run(host, one->key);
}

/* ---- the decision ---- */

static json_t *read_record(const struct part_owner *machine, const char *move)
{
    json_t *record = unsettled_move__read(machine->host, machine->key);
    if (!str_eq(part_text(record, "move"), move)) {
        json_decref(record);
        return NULL;
    }
    return record;
}

static bool is_current(const json_t *record, bool switched)
{
    return !str_eq(part_text(record, "role"), switched ? MOVE_SOURCE : MOVE_TARGET);
}

/* The source's volumes may stay as a replica. The other copy is complete, so a failure here changes nothing. */
static int discard_copy(const struct part_owner *machine, const struct host_job *job, bool is_source, struct error *err)
{
    const struct runtime_live_move *runtime = machine_move__runtime(machine->host);
    if (is_source) {
        json_t *disks = runtime->list_disks(machine);
        runtime->flush_disks(disks, ERROR_IGNORED);
        runtime->flush_devices(machine, ERROR_IGNORED);
        json_decref(disks);
    }
    if (instances__kill(job, err) != STATUS_OK) {
        return (int)err->code;
    }
    return unsettled_move__remove(machine->host, machine->key, err);
}

/* The record is read while the entry is busy, because the same decision may arrive twice. */
static int apply_decision(const struct part_owner *machine, const InstanceSpec *spec, const char *move, bool switched,
                          struct error *err)
{
    struct host *host = machine->host;
    AUTO(host_job_end) struct host_job *job = NULL;
    if (host_job_begin(host, (struct host_job_request){.kind = HOST_JOB_CREATE, .spec = spec}, &job, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct instance *one = job->instance;
    json_t *record = read_record(machine, move);
    int status = STATUS_OK;
    if (record != NULL && is_current(record, switched)) {
        status = continue_here(host, one, record, switched, err);
        if (status == STATUS_OK) {
            publish_status(host, one, was_paused(record));
        }
    } else if (record != NULL) {
        status = discard_copy(machine, job, switched, err);
    }
    json_decref(record);
    return status;
}

int machine_move__settle(struct host *host, const InstanceSpec *spec, const char *move, bool switched, bool *alive,
                         struct error *err)
{
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    InstanceSpec named = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    named.project = spec->project;
    named.name = spec->name;
    char *key = instances__key(spec->project, spec->name);
    const struct part_owner machine = {host, key, 0};
    int status = cancel_work(&machine, move, err);
    json_t *record = status == STATUS_OK ? read_record(&machine, move) : NULL;
    if (record != NULL) {
        status = apply_decision(&machine, &named, move, switched, err);
    }
    if (alive != NULL) {
        struct error why = ERROR_INIT;
        *alive = machine_move__runtime(host)->probe(&machine, 0, NULL, &why) == STATUS_OK ||
                 why.code == STATUS_DEADLINE_EXCEEDED;
    }
    json_decref(record);
    free(key);
    return status;
}

/* ---- the list ---- */

static int64_t measure_pause(struct host *host, const char *key, const json_t *record)
{
    struct guest_pause pause;
    const int status = machine_move__runtime(host)->probe(&(struct part_owner){host, key, 0}, LIST_ANSWER_MS_MAX,
                                                          &pause, ERROR_IGNORED); /* QEMU may have exited */
    return status == STATUS_OK && pause.paused && !was_paused(record) ? pause.paused_ms : -1;
}

const struct unsettled_machine *machine_move__list(struct host *host, struct arena *arena, size_t *count)
{
    json_t *machines = json_array();
    registry__lock(host);
    for (const struct instance *one = instances__first(host); one != NULL; one = one->hh.next) {
        if (one->runtime->live_move != NULL) {
            json_array_append_new(
                machines, json_pack("{s:s, s:s, s:s}", "key", one->key, "project", one->project, "name", one->name));
        }
    }
    registry__unlock(host);
    struct unsettled_machine *list = arena_alloc(arena, (json_array_size(machines) + 1) * sizeof *list);
    *count = 0;
    for (size_t i = 0; i < json_array_size(machines); i++) {
        const json_t *machine = json_array_get(machines, i);
        json_t *record = unsettled_move__read(host, part_text(machine, "key"));
        if (record != NULL) {
            list[(*count)++] =
                (struct unsettled_machine){.project = arena_strdup(arena, part_text(machine, "project")),
                                           .name = arena_strdup(arena, part_text(machine, "name")),
                                           .move = arena_strdup(arena, part_text(record, "move")),
                                           .is_target = str_eq(part_text(record, "role"), MOVE_TARGET),
                                           .paused_ms = measure_pause(host, part_text(machine, "key"), record)};
        }
        json_decref(record);
    }
    json_decref(machines);
    return list;
}
