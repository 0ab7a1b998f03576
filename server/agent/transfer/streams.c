/* See streams.h. The target lists the earlier streams that it has, and the source chooses the base among them. An
 * earlier stream is either cached for a few minutes (stream_cache.h) or kept with a volume (storage/bases.h). An
 * interrupted stream leaves only a temporary directory, which startup removes.
 *
 * The request:  form        the driver; with UPDATE_FORM if the target has a similar volume
 *               have        names of earlier streams, newest first
 *               after       those of them that have the preceding snapshot or an earlier copy of the same volume
 *               sent        names of streams that the target has sent from its similar volume, in a move from there
 *               keep        keep this stream as a base
 *               difference  refuse if there is no base
 *               adopts      without a base, send the files that differ (changes.h); the result becomes a base
 *               flags       send the flags of chattr after the stream
 *               moves       refuse if the instance runs
 *               pass        of a move: do not freeze the instance, and cache the stream until the next one
 * The answer:   name        of this stream
 *               base        of the earlier stream, if this one is a difference
 *               returned    that stream is one of `sent`
 *               own         that stream is of the same volume
 *               identity    of the snapshot, if files follow instead of a stream */
#include "streams.h"

#include "changes.h"
#include "disk_users.h"
#include "proto/core/passing.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/bases.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/removal.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/shared_commits.h"
#include "server/model/storage/volume_disks.h"
#include "stream_cache.h"
#include "stream_data.h"
#include "transfers_state.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

typedef Covey__Internal__V1__VolumeFrame Frame;

#define UPDATE_FORM " update"
#define NAME_MARK VOLUME_MARKS "stream" /* in a received base: the name of its stream */

enum { NAME_RANDOM_BYTES = 8, NAME_BYTES_MAX = 256, WHOLE_PAUSE_MS = 60 * 60 * 1000 };

/* The caller frees the result. */
static char *snapshot_path(const struct pool *pool, const char *name)
{
    return xasprintf("%s/%s/%s", pool->folder, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT),
                     name);
}

static char *target_path(const struct pool *pool, const struct stream_pull *pull)
{
    return xasprintf("%s/%s/%s", pool->folder, volumes__folder(pull->kind), pull->id);
}

static char *temporary_path(const struct pool *pool, const char *purpose)
{
    char hex[2 * NAME_RANDOM_BYTES + 1];
    random_hex(hex, NAME_RANDOM_BYTES);
    char *name = xasprintf(VOLUME_UNFINISHED "%s-%s", purpose, hex);
    char *path = snapshot_path(pool, name);
    free(name);
    return path;
}

static void drop_temporary(struct host *host, const char *path)
{
    if (volumes__drop(host, path, ERROR_IGNORED) != STATUS_OK) {
        log_warn("stream.clean", "path=%s", path); /* the next start removes it */
    }
}

static bool is_stream_name(const char *name)
{
    return !str_empty(name) && host__name_ok(name + 1) && strchr(name, '/') == NULL;
}

/* In an update on btrfs, each new snapshot of a disk is the base of the next state. As differences to the former
 * replica, they would not share what was written since. */
static bool chains_snapshots(const struct pool *pool, bool disk)
{
    return disk && pool->driver->stream_same_ancestor != NULL;
}

/* An earlier stream, which cannot be removed until release_base(). */
struct base {
    char *name; /* NULL if there is none */
    char *path;
    char *origin;  /* on the source */
    bool returned; /* the present target has sent it */
    struct cached_stream *cached;
    struct volume_reading owner;
};

static void release_base(struct host *host, struct base *base)
{
    stream_cache__release(host, base->cached);
    volumes__read_end(&base->owner);
    free(base->name);
    free(base->path);
    free(base->origin);
    *base = (struct base){0};
}

static bool acquire_cached(const struct pool *pool, const char *name, bool sent, struct base *out)
{
    out->cached = stream_cache__acquire(pool, name, sent);
    if (out->cached == NULL) {
        return false;
    }
    out->name = xstrdup(name);
    out->path = xstrdup(out->cached->path);
    out->origin = sent ? xstrdup(out->cached->volume) : NULL;
    return true;
}

/* ---- the source ---- */

struct stream_source {
    const struct pool *pool;
    const VolumeSpec *volume;
    const json_t *asked;
    bool update; /* the target has a similar volume */
    char *still; /* the read-only copy that is sent */
    bool kept;   /* `still` is the volume's base; otherwise it is temporary */
    char *origin;
    struct volume_reading reading; /* keeps the volume, and so its base */
};

static bool is_asked(const struct stream_source *in, const char *flag)
{
    return json_is_true(json_object_get(in->asked, flag));
}

/* Another target may have asked for the same snapshot before, or may be asking now. */
static int make_kept_copy(struct stream_source *in, const char *path, struct error *err)
{
    const struct pool *pool = in->pool;
    in->kept = true;
    in->still = bases__path(pool->folder, BASE_SENT, in->volume->id);
    if (volumes__read_begin(path, &in->reading, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (access(in->still, F_OK) == 0) {
        return STATUS_OK;
    }
    char *unfinished = temporary_path(pool, "sent");
    int status = pool->driver->stream_snapshot(path, unfinished, err);
    if (status == STATUS_OK) {
        status = bases__keep(pool->host, pool->folder, BASE_SENT, in->volume->id, unfinished, err);
    } else {
        drop_temporary(pool->host, unfinished);
    }
    free(unfinished);
    return status;
}

static int make_read_only_copy(void *ud, const char *path, struct error *err)
{
    struct stream_source *in = ud;
    InstanceSpec instance = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    instance.project = in->volume->project;
    instance.name = in->volume->instance;
    instance.volume = in->volume->id;
    if (is_asked(in, "moves") && instances__status(in->pool->host, &instance, NULL) != INSTANCE_STOPPED) {
        return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is running");
    }
    const struct storage_driver *driver = in->pool->driver;
    struct inner_volumes inner = {0};
    int status = driver->inner_list != NULL ? driver->inner_list(path, &inner, err) : STATUS_OK;
    if (inner.count > 0) {
        status = error_set(err, STATUS_UNIMPLEMENTED, "A stream cannot carry nested volumes");
    }
    inner_volumes_free(&inner);
    if (status != STATUS_OK) {
        return status;
    }
    in->origin = xstrdup(path);
    if (is_asked(in, "keep") && in->volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return make_kept_copy(in, path, err);
    }
    in->still = temporary_path(in->pool, "sent");
    return driver->stream_snapshot(path, in->still, err);
}

static bool acquire_sent(const struct pool *pool, const char *name, struct base *out)
{
    const char *id = bases__owner(name, BASE_SENT);
    if (id == NULL) {
        return acquire_cached(pool, name, true, out);
    }
    out->name = xstrdup(name);
    out->path = bases__path(pool->folder, BASE_SENT, id);
    out->origin = snapshot_path(pool, id);
    return volumes__read_begin(out->origin, &out->owner, ERROR_IGNORED) == STATUS_OK && access(out->path, F_OK) == 0;
}

enum base_choice { SAME_VOLUME, PRECEDING_SNAPSHOT, ANY_RELATED };

/* Finds the newest such stream that both sides have. */
static bool choose_base(const struct stream_source *in, enum base_choice choice, struct base *out)
{
    const struct storage_driver *driver = in->pool->driver;
    const json_t *names = json_object_get(in->asked, choice == PRECEDING_SNAPSHOT ? "after" : "have");
    bool (*const related)(const struct stream_copy *, const struct stream_copy *) =
        choice == PRECEDING_SNAPSHOT && driver->stream_same_ancestor != NULL ? driver->stream_same_ancestor
                                                                             : driver->stream_related;
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        if (is_stream_name(name) && acquire_sent(in->pool, name, out) && !str_eq(out->path, in->still) &&
            (choice != SAME_VOLUME || str_eq(out->origin, in->origin)) &&
            related(&(struct stream_copy){out->origin, out->path}, &(struct stream_copy){in->origin, in->still})) {
            return true;
        }
        release_base(in->pool->host, out);
    }
    return false;
}

/* The stream that has brought the volume from the target is a base for the way back. btrfs names a received base by its
 * original, which the target has. Only a clone of that base qualifies, so not a volume that was restored since. */
static bool choose_returned(const struct stream_source *in, struct base *out)
{
    const json_t *names = json_object_get(in->asked, "sent");
    for (size_t i = 0; i < json_array_size(names) && in->pool->driver->stream_adopt != NULL; i++) {
        const char *name = json_string_value(json_array_get(names, i));
        if (is_stream_name(name) && acquire_cached(in->pool, name, false, out)) {
            free(out->path);
            out->path = xasprintf("%s/%s", out->cached->path, name);
            out->origin = xstrdup(out->path);
            out->returned = true;
            if (in->pool->driver->stream_related(&(struct stream_copy){out->origin, out->path},
                                                 &(struct stream_copy){in->origin, in->still})) {
                return true;
            }
        }
        release_base(in->pool->host, out);
    }
    return false;
}

static int send_files(const struct stream_source *in, struct rpc_call *call, struct error *err)
{
    struct change_source source = {.host = in->pool->host, .scope = COPY_MIRROR_ALL, .last = true, .call = call};
    if (changes__receive_manifest(&source, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = changes__send(&source, in->still, err);
    close(source.manifest);
    return status;
}

static int send_stream(const struct stream_source *in, const struct base *base, bool own, struct sync_talk *talk,
                       struct error *err)
{
    const struct storage_driver *driver = in->pool->driver;
    char *identity = base->name == NULL && is_asked(in, "adopts") && driver->stream_identity != NULL
                         ? driver->stream_identity(in->still)
                         : NULL;
    const bool by_files = identity != NULL;
    if (base->name == NULL && !by_files && is_asked(in, "difference")) {
        return error_set(err, STATUS_NOT_FOUND, "The members have no common base");
    }
    Frame answer = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    json_t *about = json_pack("{s:s, s:s*, s:b, s:b, s:s*}", "name", strrchr(in->still, '/') + 1, "base", base->name,
                              "returned", (int)base->returned, "own", (int)own, "identity", identity);
    free(identity);
    answer.about = json_dumps(about, JSON_COMPACT);
    json_decref(about);
    const int status = rpc_send(talk->call, &answer.base, err);
    free(answer.about);
    if (status != STATUS_OK) {
        return status;
    }
    const struct stream_copy before = {base->origin, base->path}, next = {in->origin, in->still};
    return by_files ? send_files(in, talk->call, err)
                    : stream_data__send(in->pool, base->name != NULL ? &before : NULL, &next, is_asked(in, "flags"),
                                        talk, err);
}

static int serve_stream(struct stream_source *in, struct sync_talk *talk, struct error *err)
{
    struct host *host = in->pool->host;
    /* A running instance is frozen only for this copy, not during the transfer. */
    const bool pass = is_asked(in, "pass");
    int status = (pass ? volumes__read_live : disk_users__read)(host, in->volume, make_read_only_copy, in, err);
    if (status == STATUS_OK) {
        struct base base = {0};
        const bool own = choose_base(in, SAME_VOLUME, &base);
        if (!own && !choose_base(in, PRECEDING_SNAPSHOT, &base) && !choose_base(in, ANY_RELATED, &base)) {
            choose_returned(in, &base);
        }
        status = send_stream(in, &base, own, talk, err);
        if (status == STATUS_OK && own) {
            stream_cache__supersede(host, base.cached);
        }
        release_base(host, &base);
    }
    if (in->still != NULL && !in->kept) {
        const bool chained = chains_snapshots(in->pool, volume_has_disk(in->volume)) &&
                             in->volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
        if (status == STATUS_OK && (!in->update || pass || chained || is_asked(in, "keep"))) {
            stream_cache__add(host, (struct cached_stream){.name = strrchr(in->still, '/') + 1,
                                                           .path = in->still,
                                                           .volume = in->origin,
                                                           .sent = true,
                                                           .pass = pass});
        } else {
            drop_temporary(host, in->still);
        }
    }
    volumes__read_end(&in->reading);
    free(in->origin);
    free(in->still);
    return status;
}

static int serve_from(const struct pool *pool, const VolumeSpec *volume, const json_t *asked, struct sync_talk *talk,
                      struct error *err)
{
    const char *form = json_string_value(json_object_get(asked, "form"));
    const char *driver = pool->driver->name;
    const bool update = form != NULL && str_prefix(form, driver) && str_eq(form + strlen(driver), UPDATE_FORM);
    if (pool->driver->stream_send == NULL || !(update || str_eq(form, driver))) {
        return error_set(err, STATUS_UNIMPLEMENTED, "The volume's pool does not support this stream format");
    }
    struct stream_source source = {.pool = pool, .volume = volume, .asked = asked, .update = update};
    return serve_stream(&source, talk, err);
}

int streams__serve(struct host *host, const VolumeSpec *volume, const json_t *asked, struct sync_talk *talk,
                   struct error *err)
{
    struct pool pool;
    int status = pool__open(host, volume->pool, &pool, err);
    if (status == STATUS_OK) {
        status = serve_from(&pool, volume, asked, talk, err);
    }
    pool__close(&pool);
    return status;
}

/* ---- the target's request ---- */

/* A whole stream needs disk space beside the similar volume. After a stream has failed here, the instance's updates use
 * the files for a while. They would otherwise fill the pool each time, or begin a new series that fails again. */
static void pause_whole_streams(struct host *host, const VolumeSpec *like)
{
    transfers__lock(host);
    json_t *paused = host->transfers->whole_paused;
    const char *key = NULL;
    json_t *until = NULL;
    void *rest = NULL;
    json_object_foreach_safe(paused, rest, key, until)
    {
        if (json_integer_value(until) <= time_mono_ms()) {
            json_object_del(paused, key);
        }
    }
    json_object_set_new(paused, like->uuid, json_integer(time_mono_ms() + WHOLE_PAUSE_MS));
    transfers__unlock(host);
}

static bool whole_streams_paused(struct host *host, const VolumeSpec *like)
{
    transfers__lock(host);
    const bool paused = json_integer_value(json_object_get(host->transfers->whole_paused, like->uuid)) > time_mono_ms();
    transfers__unlock(host);
    return paused;
}

/* The caller keeps `like` from being removed. */
static bool acquire_base_of(const struct pool *pool, const VolumeSpec *like, struct base *out)
{
    struct buf name = {0};
    out->path = bases__path(pool->folder, BASE_RECEIVED, like->id);
    char *mark = xasprintf("%s/" NAME_MARK, out->path);
    if (file_read(mark, NAME_BYTES_MAX, &name, ERROR_IGNORED) == STATUS_OK && is_stream_name(name.data)) {
        out->name = xstrdup(name.data);
    }
    buf_free(&name);
    free(mark);
    return out->name != NULL;
}

/* `passes` are the earlier streams of the same move. */
static json_t *ask_for_update(const struct pool *pool, const struct stream_pull *pull, json_t *passes)
{
    struct base base = {0};
    const bool adopts = pool->driver->stream_adopt != NULL && (pull->keep_base || pull->pass) &&
                        str_eq(pull->like->pool->name, pool->spec->name);
    const bool whole = pull->keep_base && !whole_streams_paused(pool->host, pull->like);
    if (!pull->compare && chains_snapshots(pool, pull->disk) && !str_empty(pull->after)) {
        char *preceding = snapshot_path(pool, pull->after);
        stream_cache__list(pool, preceding, true, passes);
        free(preceding);
    }
    if (!pull->compare && acquire_base_of(pool, pull->like, &base)) {
        json_array_append_new(passes, json_string(base.name));
    }
    release_base(pool->host, &base);
    if (json_array_size(passes) == 0 && !whole && !adopts) {
        return NULL;
    }
    json_t *sent = json_array();
    if (adopts && pull->pass && !pull->compare) {
        stream_cache__list_sent(pool, pull->like_path, sent);
    }
    return json_pack("{s:s+, s:O, s:O, s:o, s:b, s:b}", "form", pool->driver->name, UPDATE_FORM, "have", passes,
                     "after", passes, "sent", sent, "difference", (int)!whole, "adopts", (int)adopts);
}

/* A whole btrfs stream would create a disk with copy-on-write, which cannot be turned off afterwards. */
static json_t *ask_for_volume(const struct pool *pool, const struct stream_pull *pull)
{
    json_t *names = json_array(), *after = json_array();
    char *preceding = snapshot_path(pool, pull->after != NULL ? pull->after : "");
    stream_cache__list(pool, NULL, pull->disk, names);
    stream_cache__list(pool, preceding, pull->disk, after);
    free(preceding);
    return json_pack("{s:s, s:o, s:o, s:b}", "form", pool->driver->name, "have", names, "after", after, "adopts",
                     (int)(pull->disk && pool->driver->stream_adopt != NULL));
}

static json_t *ask_in(const struct pool *pool, const struct stream_pull *pull)
{
    json_t *passes = json_array(), *request = NULL;
    char *target = target_path(pool, pull);
    stream_cache__list(pool, target, pull->disk, passes);
    free(target);
    if ((pull->like == NULL || !pool__clones(pool)) && json_array_size(passes) == 0) {
        stream_cache__tick(pool->host);
        removal__await_space(pool);
    }
    if (pool->driver->stream_send != NULL) {
        request = pull->like != NULL ? ask_for_update(pool, pull, passes) : ask_for_volume(pool, pull);
    }
    json_decref(passes);
    return request;
}

json_t *streams__ask(struct host *host, const struct stream_pull *pull)
{
    struct pool pool;
    json_t *request = NULL;
    if (pool__open(host, pull->pool, &pool, ERROR_IGNORED) == STATUS_OK && (size_t)pull->kind < VOLUME_FOLDERS) {
        request = ask_in(&pool, pull);
    }
    if (request != NULL) {
        json_object_set_new(request, "flags", json_true());
        json_object_set_new(request, "keep", json_boolean(pull->keep_base));
        json_object_set_new(request, "moves", json_boolean(pull->moves));
        json_object_set_new(request, "pass", json_boolean(pull->pass));
    }
    pool__close(&pool);
    return request;
}

/* ---- the target ---- */

struct stream_target {
    struct pool pool;
    const struct stream_pull *pull;
    struct sync_talk talk;
    json_t *answer;
    const char *name; /* belongs to `answer` */
    struct base base;
    char *folder;
};

static int read_answer(struct stream_target *in, struct error *err)
{
    const Frame *first = NULL;
    if (sync__read_frame(&in->talk, &first, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->answer = json_loads(first->about, 0, NULL);
    in->name = json_string_value(json_object_get(in->answer, "name"));
    if (!is_stream_name(in->name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The stream has no name");
    }
    const char *base = json_string_value(json_object_get(in->answer, "base"));
    if (base == NULL) {
        return STATUS_OK;
    }
    const bool returned = json_is_true(json_object_get(in->answer, "returned"));
    const bool found = (in->pull->like == NULL || in->pull->pass || in->pull->disk) &&
                       acquire_cached(&in->pool, base, returned, &in->base);
    if (!found && (in->pull->like == NULL || !acquire_base_of(&in->pool, in->pull->like, &in->base) ||
                   !str_eq(in->base.name, base))) {
        return error_set(err, STATUS_NOT_FOUND, "The base of the stream was removed meanwhile");
    }
    return STATUS_OK;
}

/* Creates the volume into which files arrive: a clone of the similar volume, or an empty one for a disk. */
static int begin_files(const struct stream_target *in, const char *path, struct error *err)
{
    const struct storage_driver *driver = in->pool.driver;
    const char *like = in->pull->like_path;
    if (like == NULL) {
        return driver->volume_make(&in->pool, path, 0, err) == STATUS_OK ? machine_volume__prepare(&in->pool, path, err)
                                                                         : (int)err->code;
    }
    if (driver->volume_clone(&in->pool, like, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    return driver->volume_open(like, path, true, err);
}

/* Has the same result as a whole stream, but shares the unchanged data with the similar volume. */
static int receive_files(struct stream_target *in, const char *path, const char *identity, struct error *err)
{
    const struct storage_driver *driver = in->pool.driver;
    if (driver->stream_adopt == NULL || (in->pull->like_path == NULL && !in->pull->disk)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The source has answered with files instead of a stream");
    }
    if (driver->volume_make(&in->pool, in->folder, 0, err) != STATUS_OK || begin_files(in, path, err) != STATUS_OK ||
        changes__mirror(in->pool.host, path, path, COPY_MIRROR_ALL, in->talk.call, err) != STATUS_OK) {
        return (int)err->code;
    }
    return driver->stream_adopt(path, identity, err);
}

static int receive_stream(struct stream_target *in, const char *path, struct error *err)
{
    bool cut = false;
    int status = stream_data__receive(&in->pool, in->folder, in->base.path, &in->talk, &cut, err);
    if (status == STATUS_OK) {
        status = stream_data__receive_flags(&in->pool, path, &in->talk, err);
    }
    if (status != STATUS_OK) {
        if (!cut && in->pull->like != NULL) {
            pause_whole_streams(in->pool.host, in->pull->like);
        }
        rpc_cancel(in->talk.call); /* the source does not read, so it would send all the rest */
    }
    return sync__end(&in->talk, status, err);
}

/* The new volume is complete without its base, so a failure only makes the next update slower. That includes a
 * power loss, so the name is not flushed. */
static void keep_received(const struct stream_target *in)
{
    struct error why = ERROR_INIT;
    char *mark = xasprintf("%s/" NAME_MARK, in->folder);
    if (file_write_passing(mark, in->name, strlen(in->name), 0600, &why) != STATUS_OK ||
        bases__keep(in->pool.host, in->pool.folder, BASE_RECEIVED, in->pull->id, in->folder, &why) != STATUS_OK) {
        log_warn("stream.base", "volume=%s text=\"%s\"", in->pull->id, why.text);
        drop_temporary(in->pool.host, in->folder);
    }
    free(mark);
}

static int receive_and_make(struct stream_target *in, int (*make)(void *ud, const char *path, struct error *err),
                            void *ud, struct error *err)
{
    if (read_answer(in, err) != STATUS_OK || pool__there(&in->pool, err) != STATUS_OK ||
        volumes__make_folders(in->pool.folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    shared_commits__gather();
    in->folder = temporary_path(&in->pool, "got");
    char *path =
        in->pool.driver->stream_receive_volume != NULL ? xstrdup(in->folder) : xasprintf("%s/%s", in->folder, in->name);
    const char *identity = json_string_value(json_object_get(in->answer, "identity"));
    int status = identity != NULL ? receive_files(in, path, identity, err) : receive_stream(in, path, err);
    if (status == STATUS_OK) {
        shared_commits__gather();
        status = make(ud, path, err);
    }
    free(path);
    const bool chained = chains_snapshots(&in->pool, in->pull->disk) &&
                         in->pull->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    if (status == STATUS_OK && in->pull->keep_base) {
        keep_received(in);
    } else if (status == STATUS_OK && (in->pull->like == NULL || in->pull->pass || chained)) {
        char *target = target_path(&in->pool, in->pull);
        stream_cache__add(in->pool.host, (struct cached_stream){.name = (char *)in->name,
                                                                .path = in->folder,
                                                                .volume = target,
                                                                .pass = in->pull->pass,
                                                                .disk = in->pull->disk});
        free(target);
        if (json_is_true(json_object_get(in->answer, "own"))) {
            stream_cache__supersede(in->pool.host, in->base.cached);
        }
    } else {
        drop_temporary(in->pool.host, in->folder);
    }
    return status;
}

int streams__receive(struct host *host, const struct stream_pull *pull, struct rpc_call *stream,
                     int (*make)(void *ud, const char *path, struct error *err), void *ud, struct error *err)
{
    struct stream_target in = {.pull = pull, .talk.call = stream};
    arena_init(&in.talk.arena);
    int status = pool__open(host, pull->pool, &in.pool, err);
    const bool shares_commits = status == STATUS_OK && pull->keep_base && in.pool.driver->stream_receive != NULL;
    if (shares_commits) {
        shared_commits__enter();
    }
    if (status == STATUS_OK) {
        status = receive_and_make(&in, make, ud, err);
    }
    if (shares_commits) {
        shared_commits__leave();
    }
    release_base(host, &in.base);
    json_decref(in.answer);
    free(in.folder);
    arena_clear(&in.talk.arena);
    pool__close(&in.pool);
    return status;
}
