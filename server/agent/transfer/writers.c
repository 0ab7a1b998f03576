/* See writers.h. A writer that cannot be paused is no error: the caller learns that the read was inconsistent. */
#include "writers.h"

#include "disk_users.h"
#include "proto/core/hint.h"
#include "proto/rpc/rpc.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/nfs_volumes.h"
#include "server/agent/storage/quiesce.h"
#include "server/model/backups/consistency.h"
#include "server/model/storage/hidden_user.h"
#include <stdlib.h>
#include <string.h>

enum {
    HOLD_WAIT_MS_MAX = 30 * 60 * 1000, /* an instance may be busy with another copy */
};

struct watched_volume {
    struct watched_volume *next;
    const struct opened_volume *volume;
    struct volume_reading reading;
};

struct held_writer {
    struct held_writer *next;
    char *key;
    struct quiesce quiesce; /* offered, except while a function of this file works on it */
};

struct writer {
    const char *key;
    const InstanceSpec *spec;
};

bool writers__apply_to(const VolumeSpec *volume)
{
    return volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM && !volume->block;
}

bool writers__exist(struct host *host, const struct opened_volume *volume)
{
    struct arena arena;
    const InstanceSpec **unused = NULL;
    arena_init(&arena);
    const bool exist = writers__apply_to(volume->spec) && disk_users__list(host, volume->path, &arena, &unused) > 0;
    arena_clear(&arena);
    return exist;
}

int writers__watch(struct writers *writers, const struct opened_volume *volume, struct error *err)
{
    if (!writers__apply_to(volume->spec)) {
        return STATUS_OK;
    }
    struct watched_volume *watched = xmalloc(sizeof *watched);
    *watched = (struct watched_volume){.next = writers->volumes, .volume = volume};
    writers->volumes = watched;
    return volumes__read_begin(volume->path, &watched->reading, err);
}

static bool is_held(const struct writers *writers, const char *key)
{
    const struct held_writer *held = writers->held;
    while (held != NULL && !str_eq(held->key, key)) {
        held = held->next;
    }
    return held != NULL || str_eq(key, writers->own);
}

static int compare_keys(const void *a, const void *b)
{
    return strcmp(((const struct writer *)a)->key, ((const struct writer *)b)->key);
}

/* Lists the writers that are not marked as busy, by key. One that attaches several of the volumes is repeated. */
static size_t list_free(const struct writers *writers, struct arena *arena, struct writer **out)
{
    size_t count = 0;
    *out = NULL;
    for (const struct watched_volume *watched = writers->volumes; watched != NULL; watched = watched->next) {
        const InstanceSpec **specs = NULL;
        for (size_t i = disk_users__list(writers->host, watched->volume->path, arena, &specs); i-- > 0;) {
            char *key = instances__key(specs[i]->project, specs[i]->name);
            if (!is_held(writers, key)) {
                *out = arena_grow(arena, *out, count, sizeof **out);
                (*out)[count++] = (struct writer){arena_strdup(arena, key), specs[i]};
            }
            free(key);
        }
    }
    if (count > 0) {
        qsort(*out, count, sizeof **out, compare_keys);
    }
    return count;
}

static int check_call(const struct writers *writers, struct error *err)
{
    return writers->call != NULL && rpc_call_cancelled(writers->call)
               ? error_set(err, STATUS_CANCELLED, "The copy was cancelled")
               : STATUS_OK;
}

static void hold_writer(struct writers *writers, const struct writer *writer, int64_t until_ms)
{
    struct held_writer *held = xmalloc(sizeof *held);
    struct error err = ERROR_INIT;
    const struct host_job_request request = {
        .kind = HOST_JOB_PAUSE, .spec = writer->spec, .call = writers->call, .until_ms = until_ms};
    if (check_call(writers, &err) != STATUS_OK ||
        quiesce__begin(writers->host, request, &held->quiesce, &err) != STATUS_OK) {
        log_warn("volume.writer", "instance=%s text=\"%s\"", writer->key, err.text);
        free(held);
        return;
    }
    held->key = xstrdup(writer->key);
    held->next = writers->held;
    writers->held = held;
    quiesce__offer(&held->quiesce);
}

/* Returns false if another operation has taken the writer. */
static bool release_writer(struct held_writer **link)
{
    struct held_writer *held = *link;
    const bool kept = quiesce__reclaim(&held->quiesce);
    *link = held->next;
    quiesce__end(&held->quiesce);
    free(held->key);
    free(held);
    return kept;
}

/* Whoever has marked this instance may be waiting for one that this copy has marked. */
static bool is_out_of_order(const struct writers *writers, const char *key)
{
    const struct held_writer *held = writers->held;
    while (held != NULL && strcmp(held->key, key) < 0) {
        held = held->next;
    }
    return held != NULL || (writers->own != NULL && strcmp(key, writers->own) < 0);
}

/* `end` is the first key that is left out, or NULL. */
static void hold_until(struct writers *writers, const char *end, int64_t wait_ms)
{
    const int64_t until_ms = time_mono_ms() + wait_ms;
    struct arena arena;
    struct writer *list = NULL;
    arena_init(&arena);
    const size_t count = list_free(writers, &arena, &list);
    for (size_t i = 0; i < count && (end == NULL || strcmp(list[i].key, end) < 0); i++) {
        if (i == 0 || !str_eq(list[i].key, list[i - 1].key)) {
            hold_writer(writers, &list[i], is_out_of_order(writers, list[i].key) ? HOST_JOB_NO_WAIT : until_ms);
        }
    }
    arena_clear(&arena);
}

int writers__hold_own(struct writers *writers, const InstanceSpec *spec, struct quiesce *out, struct error *err)
{
    char *key = instances__key(spec->project, spec->name);
    hold_until(writers, key, HOLD_WAIT_MS_MAX);
    writers->own = key;
    const struct host_job_request request = {
        .kind = HOST_JOB_COPY, .spec = spec, .call = writers->call, .until_ms = time_mono_ms() + HOLD_WAIT_MS_MAX};
    return check_call(writers, err) == STATUS_OK ? quiesce__begin(writers->host, request, out, err) : (int)err->code;
}

/* Releases the writers that have stopped, or that a stop has taken. Returns whether there were any. */
static bool release_stopped(struct writers *writers)
{
    bool found = false;
    for (struct held_writer **link = &writers->held; *link != NULL;) {
        struct quiesce *quiesce = &(*link)->quiesce;
        if (quiesce__reclaim(quiesce) && instances__look(writers->host, quiesce->one, NULL) != INSTANCE_STOPPED) {
            quiesce__offer(quiesce);
            link = &(*link)->next;
        } else {
            (void)release_writer(link); /* nothing has been read yet */
            found = true;
        }
    }
    return found;
}

int writers__hold(struct writers *writers, struct error *err)
{
    hold_until(writers, NULL, HOLD_WAIT_MS_MAX);
    return check_call(writers, err);
}

/* Also finds an instance that has attached a volume since the last call, and has stopped again. */
static bool find_free_writer(struct writers *writers)
{
    struct arena arena;
    struct writer *unused = NULL;
    bool found = false;
    for (struct watched_volume *watched = writers->volumes; watched != NULL; watched = watched->next) {
        found |= volumes__take_attachment(&watched->reading);
        found |= nfs_volume__other_writer(watched->volume->spec) != NULL;
    }
    arena_init(&arena);
    found |= list_free(writers, &arena, &unused) > 0;
    arena_clear(&arena);
    return found;
}

static void pause_writer(struct writers *writers, struct held_writer *held)
{
    struct error err = ERROR_INIT;
    if (!quiesce__reclaim(&held->quiesce)) {
        return; /* writers__resume() notices this */
    }
    quiesce__hold_guest(&held->quiesce);
    if (quiesce__pause(&held->quiesce, &err) != STATUS_OK && !quiesce__notice_stop(&held->quiesce)) {
        log_warn("volume.writer", "instance=%s text=\"%s\"", held->key, err.text);
        writers->may_write = true;
    }
    quiesce__offer(&held->quiesce);
}

void writers__pause(struct writers *writers)
{
    if (release_stopped(writers)) {
        hold_until(writers, NULL, 0); /* they may be running again, or still */
    }
    for (struct watched_volume *watched = writers->volumes; watched != NULL; watched = watched->next) {
        (void)volumes__take_attachment(&watched->reading); /* an attachment before the read does no harm */
    }
    writers->may_write = find_free_writer(writers);
    for (struct held_writer *held = writers->held; held != NULL; held = held->next) {
        pause_writer(writers, held);
    }
    if (writers->volumes != NULL) {
        crash_point("writers:paused");
    }
}

/* Returns false if another operation has taken one of them. */
static bool release_writers(struct writers *writers)
{
    bool kept_all = true;
    while (writers->held != NULL) {
        kept_all &= release_writer(&writers->held);
    }
    return kept_all;
}

const char *writers__resume(struct writers *writers)
{
    const bool had_free_writer = writers->may_write || find_free_writer(writers);
    const bool kept_all = release_writers(writers);
    return had_free_writer || !kept_all ? CONSISTENCY_NONE : "";
}

void writers__end(struct writers *writers)
{
    (void)release_writers(writers); /* the read has failed, or writers__resume() has released them */
    free(writers->own);
    writers->own = NULL;
    while (writers->volumes != NULL) {
        struct watched_volume *watched = writers->volumes;
        writers->volumes = watched->next;
        volumes__read_end(&watched->reading);
        free(watched);
    }
}

int writers__check_local(const VolumeSpec *volume, struct error *err)
{
    const char *writer = nfs_volume__other_writer(volume);
    if (writer == NULL) {
        return STATUS_OK;
    }
    char *who = str_eq(writer, VOLUME_HIDDEN_USER) ? xstrdup("An instance") : xasprintf("The instance \"%s\"", writer);
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION,
                  "%s can write to the volume on another cluster member, so a copy would show no single instant", who);
    free(who);
    return error_hint(err, "stop that instance; with backups.freeze=false on all instances that attach the volume, a "
                           "backup or an export accepts that");
}

int writers__refuse(struct error *err)
{
    return error_set(
        err, STATUS_UNAVAILABLE,
        "An instance began to use the volume or was stopped while the volume was being copied, or could not be "
        "paused: try again");
}
