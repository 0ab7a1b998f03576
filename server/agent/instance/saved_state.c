/* See saved_state.h, and docs/design/saved-state.md for the order of the steps. */
#include "saved_state.h"

#include "instance.h"
#include "proto/rpc/refusal.h"
#include "server/agent/registry/exit_reason.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/abilities.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/agent/storage/quiesce.h"
#include "server/agent/storage/volume_access.h"
#include "server/model/machines/machine_state_keys.h"
#include <stdlib.h>

/* ---- the files ---- */

/* Returns NULL if instances of this type cannot save their state. */
static const struct runtime_saving *find_ability(const struct host *host, const InstanceSpec *spec)
{
    const struct runtime *runtime = runtime_find(host, spec->type, ERROR_IGNORED);
    return runtime != NULL ? runtime->saving : NULL;
}

/* *record is NULL if there is none. */
static int find_state(struct host *host, const InstanceSpec *spec, const char *run, json_t **record, struct error *err)
{
    char *volume = NULL;
    const struct runtime_saving *ability = find_ability(host, spec);
    const int status = spec->pool != NULL && ability != NULL ? volumes__root(host, spec, &volume, err) : STATUS_OK;
    *record = status == STATUS_OK && volume != NULL ? ability->find(volume, run) : NULL;
    free(volume);
    return status;
}

int saved_state__find(struct host *host, const InstanceSpec *spec, const char *run, bool *found, struct error *err)
{
    json_t *record = NULL;
    if (instances__check_spec(spec, err) != STATUS_OK || find_state(host, spec, run, &record, err) != STATUS_OK) {
        return (int)err->code;
    }
    *found = record != NULL;
    json_decref(record);
    return STATUS_OK;
}

int saved_state__discard(struct host *host, const VolumeSpec *spec, struct error *err)
{
    struct opened_volume volume;
    int status = volume__open_existing(host, spec, VOLUME_FILES, &volume, err);
    if (status == STATUS_OK) {
        status = runtime_discard_state(host, volume.path, err);
    }
    volume__close(&volume);
    return status;
}

/* ---- starting ---- */

static int refuse_start(struct error *err)
{
    error_prefix(err, "Failed to continue from the saved state");
    return error_offer(err, OPTION_DISCARD_STATE, "a start with {} discards the state and boots the machine");
}

int saved_state__start(const struct host_job *job, const InstanceSpec *spec, struct arena *arena,
                       Covey__Internal__V1__StartInstanceResponse **out, struct error *err)
{
    struct host *host = job->host;
    const bool needs_state = config__bool(spec, MACHINE_NEEDS_STATE_KEY);
    const struct runtime_saving *ability = find_ability(host, spec);
    json_t *record = NULL;
    if (ability == NULL || instances__status(host, spec, NULL) != INSTANCE_STOPPED) {
        return instances__start(job, spec, NULL, arena, out, err);
    }
    if (find_state(host, spec, config__get(spec, MACHINE_RUN_KEY), &record, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (record == NULL && needs_state) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The root volume does not have it");
        return refuse_start(err);
    }
    if (record == NULL) {
        return instances__start(job, spec, NULL, arena, out, err);
    }
    const struct runtime_arrival arrival = {
        .layout = json_object_get(record, "layout"), .load = ability->load, .ud = record};
    struct error why = ERROR_INIT;
    const int status = instances__start(job, spec, &arrival, arena, out, &why);
    json_decref(record);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (needs_state || config__protects_state(spec)) {
        *err = why;
        return refuse_start(err);
    }
    log_warn("machine.state", "instance=%s project=%s text=\"trying a boot instead: %s\"", spec->name, spec->project,
             why.text);
    return instances__start(job, spec, NULL, arena, out, err);
}

/* ---- saving ---- */

struct saving {
    struct host *host;
    const struct runtime_saving *ability;
    struct arena arena;
    struct host_job *job;    /* NULL if the machine is unknown here */
    struct quiesce *quiesce; /* has begun, or is zeroed */
    const char *volume;      /* NULL until the machine's state is being written */
    bool outdated;           /* the host has seen a later start or stop */
};

/* The guest must run to release the config share. If this daemon dies, the next one thaws the machine. */
static int save(struct saving *saving, const InstanceSpec *spec, const char *run, struct error *err)
{
    struct host *host = saving->host;
    char *own_key = instances__key(spec->project, spec->name);
    const char *key = arena_strdup(&saving->arena, own_key);
    free(own_key);
    if (saving->job == NULL || !instances__alive(instances__status(host, spec, NULL))) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "The instance isn't running");
    }
    saving->ability = instances__runtime(host, key)->saving;
    if (saving->ability == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Only virtual machines can save their state");
    }
    if (unsettled_move__admit(host, key, NULL, err) != STATUS_OK ||
        saving->ability->prepare(host, key, err) != STATUS_OK ||
        (saving->quiesce->one == NULL && quiesce__begin_in(saving->job, spec, saving->quiesce, err) != STATUS_OK) ||
        quiesce__pause(saving->quiesce, err) != STATUS_OK) {
        return (int)err->code;
    }
    saving->outdated = exit_reason__admit_generation(host, key, spec->generation, err) != STATUS_OK;
    if (saving->outdated || saving->ability->prepare(host, key, err) != STATUS_OK ||
        saving->ability->write(host, key, run, &saving->arena, &saving->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("state:written");
    return STATUS_OK;
}

/* Deletes the state, and leaves the machine as it was. */
static void continue_machine(struct saving *saving)
{
    struct error err = ERROR_INIT;
    if (saving->volume == NULL) {
        return;
    }
    const char *key = saving->quiesce->one->key;
    if (saving->ability->discard(saving->volume, &err) != STATUS_OK) { /* no start will have its run */
        log_warn("machine.state", "instance=%s text=\"%s\"", key, err.text);
    }
    if (saving->ability->resume(saving->host, key, saving->quiesce->mark == NULL, &err) != STATUS_OK) {
        log_error("machine.state", "instance=%s text=\"%s\"", key, err.text);
    }
}

static int refuse_saving(struct error *err)
{
    err->code = STATUS_FAILED_PRECONDITION;
    return error_prefix(err, "Failed to save the machine's state");
}

/* The state becomes valid only when the guest can no longer change its disk. */
static int kill_and_commit(struct saving *saving, bool final_stop, struct error *err)
{
    const struct instance *one = saving->quiesce->one;
    if (final_stop) {
        exit_reason__record_final_stop(saving->host, one->key);
    }
    exit_reason__record_stop(saving->host, one->key);
    if (one->runtime->kill(saving->host, one->key, err) != STATUS_OK) {
        return (int)err->code;
    }
    return saving->ability->commit(saving->volume, err);
}

static bool has_stopped_with_state(struct host *host, const InstanceSpec *spec, const char *run)
{
    bool found = false;
    return instances__status(host, spec, NULL) == INSTANCE_STOPPED &&
           saved_state__find(host, spec, run, &found, ERROR_IGNORED) == STATUS_OK && found;
}

int saved_state__stop(struct host *host, struct host_job **job, const Covey__Internal__V1__StopInstanceRequest *request,
                      struct error *err)
{
    Covey__Internal__V1__StopInstanceRequest forced = *request;
    struct quiesce quiesce = {0};
    struct saving saving = {.host = host, .job = *job, .quiesce = &quiesce};
    forced.force = true;
    arena_init(&saving.arena);
    int status = save(&saving, request->spec, request->save_as_run, err);
    if (status == STATUS_OK) {
        status = kill_and_commit(&saving, request->final_stop, err);
    } else {
        continue_machine(&saving);
    }
    quiesce__end(&quiesce);
    arena_clear(&saving.arena);
    if (status != STATUS_OK && !has_stopped_with_state(host, request->spec, request->save_as_run)) {
        return saving.outdated ? status : refuse_saving(err);
    }
    *err = (struct error)ERROR_INIT; /* an earlier call may have saved it */
    return *job != NULL ? instances__stop(job, &forced, NULL, err) : STATUS_OK;
}

int saved_state__snapshot(struct quiesce *quiesce, const InstanceSpec *spec, const char *run,
                          int (*take)(void *ud, struct error *err), void *ud, struct error *err)
{
    struct saving saving = {.host = quiesce->host, .job = quiesce->job, .quiesce = quiesce};
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    arena_init(&saving.arena);
    const bool saved =
        save(&saving, spec, run, err) == STATUS_OK && saving.ability->commit(saving.volume, err) == STATUS_OK;
    const int status = saved ? take(ud, err) : refuse_saving(err);
    continue_machine(&saving);
    arena_clear(&saving.arena);
    return status;
}
