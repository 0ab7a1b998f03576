/* A stopped container's volume and logs from one member to another. The helper program of the source packs the volume into a pipe, the daemons pass the bytes
 * on, the helper of the target unpacks them from a pipe; nothing is kept in memory but what is on its way. The new copy counts when the source has told its
 * totals and all agree: until then it is a folder that the next start removes. Thread: the call's, and one more that waits for the helper. */
#include "transfer.h"

#include "changes.h"
#include "volume_copies.h"
#include "streams.h"
#include "sync.h"
#include "volume_requests.h"
#include "proto/rpc/bytes.h"
#include "server/agent/instance/instance.h"
#include "server/agent/instance/logs.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/nfs_acls.h"
#include "server/agent/storage/deltas.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/owners.h"
#include "server/agent/storage/root_jobs.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/worker.h"
#include "server/model/instances/instance_type.h"
#include "server/model/storage/volume_disks.h"
#include "server/agent/storage/mirror_marks.h"
#include "server/agent/storage/spares.h"
#include "server/model/storage/xfs_pools.h"
#include <errno.h>
#include <fcntl.h>
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>


enum { BREAK_PAUSE_MS = 500 };

typedef Covey__Internal__V1__InstanceChunk Chunk;
typedef Covey__Internal__V1__InstanceTotals Totals;

/* Waits for the helper. Its error, if it had one; else *out is what it counted. */
static int worker_totals(struct worker *worker, Totals *out, struct error *err)
{
    json_t *answer = NULL;
    int rc = worker__end(worker, &answer, err);
    if (!rc) {
        covey__internal__v1__instance_totals__init(out);
        out->entries = json_integer_value(json_object_get(answer, "entries"));
        out->bytes = json_integer_value(json_object_get(answer, "bytes"));
    }
    json_decref(answer);
    return rc;
}

/* ---- the source ---- */

static int send_logs(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct error *err)
{
    struct arena names_arena, arena;
    char **names = NULL;
    size_t count = 0;
    arena_init(&names_arena);
    arena_init(&arena);
    int rc = logs__list(host, spec, &names_arena, &names, &count, err);
    for (size_t i = 0; i < count && !rc; i++) {
        int64_t size = 1;
        for (int64_t at = 0; at < size && !rc;) {
            Chunk chunk = COVEY__INTERNAL__V1__INSTANCE_CHUNK__INIT;
            chunk.log = names[i];
            rc = logs__read(host, spec, names[i], at, &arena, &chunk.data, &size, err);
            at = chunk.data.len ? at + (int64_t)chunk.data.len : size;
            rc = rc ? rc : rpc_send(call, &chunk.base, err);
            arena_clear(&arena);
        }
    }
    arena_clear(&names_arena);
    return rc;
}

static int send_volume(struct host *host, const char *volume, struct rpc_call *call, struct error *err)
{
    struct worker worker;
    json_t *arguments = json_pack("{s:s, s:I}", "volume", volume, "size", (json_int_t)host->map.size);
    int rc = worker__start(&worker, host, "pack", arguments, true, err);
    if (rc)
        return rc;
    Chunk last = COVEY__INTERNAL__V1__INSTANCE_CHUNK__INIT;
    for (size_t sent = 1; sent > 0 && !rc;) {
        rc = rpc_send_from(call, worker.ours, TRANSFER_CHUNK_BYTES, &sent, err);
        if (!rc && sent > 0)
            crash_point("fetch:half");
    }
    Totals totals;
    int ended = worker_totals(&worker, &totals, rc ? ERROR_IGNORED : err); /* what broke first tells why */
    rc = rc ? rc : ended;
    last.end = &totals;
    rc = rc ? rc : rpc_send(call, &last.base, err);
    return rc;
}

static Covey__Internal__V1__VolumeSpec root_of(const InstanceSpec *spec)
{
    Covey__Internal__V1__VolumeSpec out = COVEY__INTERNAL__V1__VOLUME_SPEC__INIT;
    out.pool = spec->pool;
    out.id = spec->volume;
    out.project = spec->project;
    out.instance = spec->name;
    out.uuid = spec->uuid;
    out.machine = instance_type_is_machine(spec->type);
    out.may_be_empty = spec->may_be_empty;
    return out;
}

int transfer__fetch(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct error *err)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    char *volume = NULL;
    int rc = root_job_begin(host, (struct host_job_request){.kind = HOST_JOB_ROOT, .spec = spec, .call = call}, &job, err);
    if (rc)
        return rc;
    rc = volumes__root(host, spec, &volume, err);
    if (!rc && access(volume, F_OK) < 0)
        rc = error_set(err, STATUS_NOT_FOUND, "This member has no volume of instance \"%s\"", spec->name);
    if (rc == STATUS_OK && spec->may_be_empty) { /* the target could not tell this root from an empty one */
        const VolumeSpec root = root_of(spec);
        rc = volume__check_files(&(struct opened_volume){.spec = &root, .path = volume}, err);
    }
    rc = rc ? rc : owners__finish(job, spec, err);
    logs__adopt(host, spec);
    struct error why = ERROR_INIT; /* a move must not fail for a log */
    if (!rc && send_logs(host, spec, call, &why))
        log_warn("instance.logs", "instance=%s error=\"%s\"", spec->name, why.text);
    rc = rc ? rc : send_volume(host, volume, call, err);
    free(volume);
    malloc_trim(0);
    return rc;
}

struct sending {
    struct host *host;
    struct rpc_call *call;
};

static int send_path(void *ud, const char *path, struct error *err)
{
    const struct sending *to = ud;
    return send_volume(to->host, path, to->call, err);
}

/* Examines the volume itself, because a temporary copy of it has no ACLs. */
static int check_acls(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct error *err)
{
    struct opened_volume volume = {0};
    if (spec == NULL || spec->pool == NULL || !str_eq(spec->pool->driver, "nfs") || spec->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_CUSTOM)
        return STATUS_OK;
    int rc = volume__open_existing(host, spec, VOLUME_FILES, &volume, err);
    rc = rc ? rc : nfs_acls__check_copy(volume.path, err);
    volume__close(&volume);
    return rc;
}

int transfer__fetch_volume(struct host *host, const Covey__Internal__V1__VolumeSpec *spec, struct rpc_call *call, struct error *err)
{
    struct sending to = {host, call};
    int rc = check_acls(host, spec, err);
    rc = rc ? rc : volumes__read_stable(host, spec, send_path, &to, err);
    malloc_trim(0);
    return rc;
}

/* ---- the target ---- */

struct pull {
    struct host *host;
    const InstanceSpec *spec;                        /* an instance that is to be, */
    const Covey__Internal__V1__VolumeSpec *volume;   /* or a volume */
    struct rpc_call *stream;
    bool refused;     /* the helper takes no more: it knows why */
    const char *like; /* folder of a volume that is much like it; NULL: all travels */
    int (*make)(struct pull *in, struct error *err);
    struct stream_pull streamed;
    const char *address;      /* of the source */
    const VolumeSpec *source;
    bool cloned;              /* from `like` */
    bool asks_difference;     /* to the snapshot that `like` is a mirror of */
    bool is_unreadable;       /* the source has answered that it cannot read its data */
};

static int measure_source(void *ud, int64_t *disk_bytes, struct error *err)
{
    const struct pull *in = ud;
    return volumes__measure_disk(in->host, in->address, in->source, disk_bytes, err);
}

static int write_log(const char *folder, const Chunk *chunk, struct error *err)
{
    if (!folder || !logs__known(chunk->log))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Not a log file: \"%.100s\"", chunk->log);
    char *path = xasprintf("%s/%s", folder, chunk->log);
    int fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
    int rc = fd < 0 || worker__write(fd, chunk->data.data, chunk->data.len) < 0 ? error_errno(err, errno, "Failed to write a log file") : STATUS_OK;
    if (fd >= 0)
        close(fd);
    free(path);
    return rc;
}

/* What is not simply the volume's next bytes, which have gone into the pipe. */
static int take_chunk(struct pull *in, const Chunk *chunk, int pipe, const char *logs, struct arena *arena, Totals **totals, struct error *err)
{
    if (!str_empty(chunk->log)) {
        struct error why = ERROR_INIT;
        if (write_log(logs, chunk, &why))
            log_warn("instance.logs", "error=\"%s\"", why.text);
        return STATUS_OK;
    }
    if (chunk->end)
        *totals = (Totals *)codec_copy(&chunk->end->base, arena);
    else if ((in->refused = worker__write(pipe, chunk->data.data, chunk->data.len) < 0))
        return error_errno(err, errno, "Failed to unpack the instance");
    return STATUS_OK;
}

/* Passes on what comes until the source's totals have come and its call has ended well. */
static int receive(struct pull *in, int pipe, const char *logs, struct arena *arena, Totals **totals, struct error *err)
{
    struct arena one;
    int rc = STATUS_OK;
    arena_init(&one);
    while (!rc) {
        ProtobufCMessage *message = NULL;
        ssize_t written = 0;
        arena_clear(&one);
        if ((rc = rpc_recv_to(in->stream, pipe, &message, &written, &one, err)))
            break;
        if (*totals)
            rc = error_set(err, STATUS_DATA_LOSS, "The transfer continues after its last message");
        else if (message)
            rc = take_chunk(in, (const Chunk *)message, pipe, logs, arena, totals, err);
        else if ((in->refused = written < 0))
            rc = error_errno(err, errno, "Failed to unpack the instance");
        else
            crash_point("pull:half");
    }
    arena_clear(&one);
    if (rc == STATUS_OUT_OF_RANGE && (rc = rpc_status(in->stream, err)) == STATUS_OK && !*totals)
        rc = error_set(err, STATUS_DATA_LOSS, "The transfer ended early");
    return rc;
}

/* Everything of the stream: files into the folder that `args` names, logs into theirs. Takes `args`. */
static int take(struct pull *in, json_t *args, const char *logs, struct error *err)
{
    struct worker worker;
    int rc = worker__start(&worker, in->host, "restore", args, false, err);
    if (rc)
        return rc;
    struct arena arena;
    Totals *totals = NULL, made;
    struct error why = ERROR_INIT;
    arena_init(&arena);
    rc = receive(in, worker.ours, logs, &arena, &totals, err);
    int ended = worker_totals(&worker, &made, &why);
    if (ended && (!rc || in->refused)) {
        rc = ended;
        *err = why;
    }
    if (!rc && (made.entries != totals->entries || made.bytes != totals->bytes))
        rc = error_set(err, STATUS_DATA_LOSS, "The transfer is not complete: %lld files of %lld, %lld bytes of %lld", (long long)made.entries,
                       (long long)totals->entries, (long long)made.bytes, (long long)totals->bytes);
    arena_clear(&arena);
    return rc;
}

static int fill(void *ud, const char *folder, struct error *err)
{
    struct pull *in = ud;
    json_t *args = json_pack("{s:s}", "target", folder);
    struct id_ranges ids;
    idmap__new(in->host, in->spec, &ids, args);
    char *id = instances__id(in->spec), *logs = xasprintf("%s/logs/%s", in->host->state_dir, id);
    int rc = dir_remove_all(logs, err); /* of an earlier try */
    rc = rc ? rc : dir_make(logs, 0700, err);
    if (rc)
        json_decref(args);
    else
        rc = take(in, args, logs, err);
    rc = rc ? rc : idmap__record(in->host, folder, &ids, err);
    id_ranges_free(&ids);
    if (rc && dir_remove_all(logs, ERROR_IGNORED))
        log_warn("transfer.clean", "path=%s", logs);
    free(id);
    free(logs);
    return rc;
}

/* Its files get the ids of a new volume. */
static int fill_volume(void *ud, const char *folder, struct error *err)
{
    struct pull *in = ud;
    struct id_ranges ids = {0};
    volume_ids__new(in->host, in->volume, &ids);
    int rc = take(in, json_pack("{s:s, s:o}", "target", folder, "ids", id_ranges_json(&ids)), NULL, err);
    rc = rc ? rc : idmap__record(in->host, folder, &ids, err);
    id_ranges_free(&ids);
    return rc;
}

/* ---- by differences ---- */

static int clone_like(void *ud, const struct pool *pool, char **path, struct error *err)
{
    struct pull *in = ud;
    in->cloned = str_prefix(in->like, pool->folder) && in->like[strlen(pool->folder)] == '/';
    if (in->cloned)
        *path = xstrdup(in->like);
    return STATUS_OK;
}

/* Whether this is a replica on XFS, whose source keeps the snapshot for the next update. */
static bool follows_snapshots(const struct pull *in)
{
    return in->streamed.keep_base && pool_is_xfs(in->spec ? in->spec->pool : in->volume->pool) &&
           in->source->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
}

static int fill_like(void *ud, const char *folder, struct error *err)
{
    struct pull *in = ud;
    const int status = sync__receive(in->host, in->stream, folder, in->like, in->cloned, err);
    if (status == STATUS_OK && follows_snapshots(in))
        mirror_marks__write(folder, in->source->id);
    return status;
}

static int make_like(struct pull *in, struct error *err)
{
    const bool is_delta = in->streamed.keep_base && deltas__are_needed(in->host, in->streamed.like->pool, in->like);
    const struct volume_content content = {clone_like, fill_like, in, .is_volume = true, .fills_clone = true, .locks_inner = true, .measure = measure_source,
                                           .reads_clone = !in->asks_difference, .delta_of = is_delta ? in->like : NULL, .delta_scope = COPY_MIRROR};
    const int status = in->spec ? instances__make_beside(in->host, in->spec, &content, err)
                                : volumes__receive(in->host, in->volume, &content, err);
    if (status != STATUS_OK || !in->streamed.keep_base) /* an interrupted request may have left a delta */
        return status;
    char *path = xasprintf("%.*s/%s", (int)(strrchr(in->like, '/') - in->like), in->like, in->spec ? in->spec->volume : in->volume->id);
    if (follows_snapshots(in))
        spares__expect(in->host, in->like, path);
    const int completed = deltas__complete(path, err);
    if (completed != STATUS_OK) /* a whole copy would take it for its result */
        volumes__drop(in->host, path, ERROR_IGNORED);
    free(path);
    return completed;
}

/* ---- by the pools' own streams ---- */

/* A clone of what has come: its files have the ids that they had there, as it says. */
static int clone_streamed(void *ud, const char *path, struct error *err)
{
    struct pull *in = ud;
    const struct volume_content content = {clone_like, NULL, in, .is_volume = true};
    in->like = path;
    if (!in->spec)
        return volumes__receive(in->host, in->volume, &content, err);
    return (in->streamed.like ? instances__make_beside : instances__make)(in->host, in->spec, &content, err);
}

static int make_streamed(struct pull *in, struct error *err)
{
    return streams__receive(in->host, &in->streamed, in->stream, clone_streamed, in, err);
}

/* The one who asked is gone: nobody wants the copy. */
static void asker_gone(struct rpc_call *call, void *ud)
{
    rpc_cancel(ud);
    rpc_call_unref(ud);
}

/* Opens the stream and has it made into something by in->make. */
static int pull_from(struct pull *in, const char *address, const char *method, const ProtobufCMessage *source, struct rpc_call *call, struct error *err)
{
    const struct host_config *config = &in->host->config;
    struct rpc_channel *channel = config->channel ? config->channel(config->ud, address) : NULL;
    if (!channel)
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached", address);
    struct rpc_options options = {.timeout_ms = HELPER_TRANSFER_MS_MAX};
    const bool asks = str_eq(method, "SyncVolume") || str_eq(method, "FetchChanges"); /* both sides talk: its first message is the question */
    in->stream = rpc_open(channel, "covey.internal.v1.Agent", method, asks ? NULL : source, &options, err);
    int rc = !in->stream ? (int)err->code : asks ? rpc_send(in->stream, source, err) : STATUS_OK;
    if (!rc) {
        if (call)
            rpc_call_on_done(call, asker_gone, rpc_call_ref(in->stream));
        rc = in->make(in, err);
    }
    if (in->stream) {
        rpc_cancel(in->stream);
        in->is_unreadable = rc == STATUS_DATA_LOSS && rpc_status(in->stream, ERROR_IGNORED) == STATUS_DATA_LOSS;
        rpc_call_unref(in->stream);
    }
    rpc_channel_unref(channel);
    malloc_trim(0); /* gRPC had megabytes on their way, which the allocator would keep */
    return rc;
}

struct plain_call {
    struct pull in; /* first */
    int (*use)(void *ud, struct rpc_call *stream, struct error *err);
    void *ud;
};

static int use_stream(struct pull *in, struct error *err)
{
    const struct plain_call *plain = (const struct plain_call *)in;
    return plain->use(plain->ud, in->stream, err);
}

int transfer__call(struct host *host, const char *address, const char *method, const ProtobufCMessage *first, struct rpc_call *call,
                   int (*use)(void *ud, struct rpc_call *stream, struct error *err), void *ud, struct error *err)
{
    struct plain_call plain = {{.host = host, .make = use_stream}, use, ud};
    return pull_from(&plain.in, address, method, first, call, err);
}

static int make_instance(struct pull *in, struct error *err)
{
    return (in->streamed.like ? instances__make_beside : instances__make)(in->host, in->spec, &(const struct volume_content){NULL, fill, in, .is_volume = true, .measure = measure_source}, err);
}

static int make_volume(struct pull *in, struct error *err)
{
    return volumes__receive(in->host, in->volume, &(const struct volume_content){NULL, fill_volume, in, .is_volume = true, .measure = measure_source}, err);
}

struct pulling {
    struct pull *in;
    const char *address;
    const Covey__Internal__V1__VolumeSpec *source;
    struct rpc_call *call;
};

static bool pull_stream(const struct pull *how, const char *address, const Covey__Internal__V1__VolumeSpec *source, bool moves, struct rpc_call *call);

static int pull_like(void *ud, const char *path, struct error *err)
{
    const struct pulling *pulling = ud;
    pulling->in->streamed.like_path = path;
    if (pull_stream(pulling->in, pulling->address, pulling->source, false, pulling->call))
        return STATUS_OK;
    Covey__Internal__V1__VolumeFrame first = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    first.volume = (Covey__Internal__V1__VolumeSpec *)(uintptr_t)pulling->source;
    first.about = sync__ask(path, follows_snapshots(pulling->in) && !pulling->in->streamed.compare);
    struct pull in = *pulling->in;
    in.like = path;
    in.make = make_like;
    in.asks_difference = !str_eq(first.about, SYNC_MIRROR_REQUEST);
    const int rc = pull_from(&in, pulling->address, "SyncVolume", &first.base, pulling->call, err);
    free(first.about);
    pulling->in->is_unreadable = in.is_unreadable;
    return rc;
}

static int make_mirror(struct pull *in, struct error *err)
{
    const struct volume_content content = {NULL, fill_like, in, .is_volume = true};
    return in->spec ? instances__make(in->host, in->spec, &content, err) : volumes__receive(in->host, in->volume, &content, err);
}

/* An archive would give a first replica other owners than its source has, so its first update would read everything. */
static int pull_whole(struct pull *in, struct rpc_call *call, struct error *err)
{
    if (pull_stream(in, in->address, in->source, false, call))
        return STATUS_OK;
    if (!follows_snapshots(in))
        return pull_from(in, in->address, "FetchVolume", &in->source->base, call, err);
    Covey__Internal__V1__VolumeFrame first = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    first.volume = (Covey__Internal__V1__VolumeSpec *)(uintptr_t)in->source;
    first.about = SYNC_MIRROR_REQUEST;
    in->make = make_mirror;
    return pull_from(in, in->address, "SyncVolume", &first.base, call, err);
}

static int pull_update(struct pull *in, struct rpc_call *call, struct error *err)
{
    const int rc = volumes__read(in->host, in->streamed.like, pull_like, &(struct pulling){in, in->address, in->source, call}, err);
    if (in->is_unreadable) /* a whole copy would strain the failing disk up to the same file */
        return rc;
    return rc && sync__falls_back(in->streamed.like, err) ? pull_from(in, in->address, "FetchVolume", &in->source->base, call, err) : rc;
}

/* Whether the volume came that way. If not, whatever the reason, its files are sent. */
static bool pull_stream(const struct pull *how, const char *address, const Covey__Internal__V1__VolumeSpec *source, bool moves, struct rpc_call *call)
{
    struct pull in = *how;
    struct error why = ERROR_INIT;
    Covey__Internal__V1__VolumeFrame first = COVEY__INTERNAL__V1__VOLUME_FRAME__INIT;
    in.streamed.pool = in.spec ? in.spec->pool : in.volume->pool;
    in.streamed.id = in.spec ? in.spec->volume : in.volume->id;
    in.streamed.kind = in.spec ? COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_ROOT : in.volume->kind;
    in.streamed.moves = moves;
    in.streamed.disk = volume_has_disk(source);
    json_t *about = streams__ask(in.host, &in.streamed);
    if (!about)
        return false;
    in.make = make_streamed;
    first.volume = (Covey__Internal__V1__VolumeSpec *)(uintptr_t)source;
    first.about = json_dumps(about, JSON_COMPACT);
    json_decref(about);
    int rc = pull_from(&in, address, "SyncVolume", &first.base, call, &why);
    free(first.about);
    if (rc)
        log_info("transfer.stream", "volume=%s text=\"%s\"", source->id, why.text);
    return rc == STATUS_OK;
}

static int pull_log(struct pull *in, struct rpc_channel *channel, const char *folder, const char *name, const InstanceSpec *source, struct error *err)
{
    struct arena arena;
    int64_t size = 1;
    int rc = STATUS_OK;
    arena_init(&arena);
    if (logs__known(name))
        unlink(arena_printf(&arena, "%s/%s", folder, name)); /* from an earlier attempt; write_log() appends */
    for (int64_t at = 0; at < size && !rc; arena_clear(&arena)) {
        Covey__Internal__V1__LogRequest request = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
        ProtobufCMessage *answer = NULL;
        struct rpc_options options = {0};
        request.spec = (InstanceSpec *)(uintptr_t)source;
        request.file = (char *)(uintptr_t)name;
        request.offset = at;
        rc = rpc_unary(channel, "covey.internal.v1.Agent", "ReadLog", &request.base, &answer, &arena, &options, err);
        if (rc)
            break;
        const Covey__Internal__V1__ReadLogResponse *part = (const void *)answer;
        Chunk chunk = COVEY__INTERNAL__V1__INSTANCE_CHUNK__INIT;
        chunk.log = (char *)(uintptr_t)name;
        chunk.data = part->data;
        rc = write_log(folder, &chunk, err);
        size = part->data.len ? part->size : at;
        at += (int64_t)part->data.len;
    }
    arena_clear(&arena);
    return rc;
}

/* Log files of a container whose volume came as a stream. */
static int pull_logs(struct pull *in, const char *address, const InstanceSpec *source, struct error *err)
{
    struct rpc_channel *channel = in->host->config.channel ? in->host->config.channel(in->host->config.ud, address) : NULL;
    if (!channel)
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached", address);
    struct arena arena;
    ProtobufCMessage *answer = NULL;
    struct rpc_options options = {0};
    Covey__Internal__V1__LogRequest request = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
    char *id = instances__id(in->spec), *folder = xasprintf("%s/logs/%s", in->host->state_dir, id);
    arena_init(&arena);
    request.spec = (InstanceSpec *)(uintptr_t)source;
    int rc = rpc_unary(channel, "covey.internal.v1.Agent", "ListLogs", &request.base, &answer, &arena, &options, err);
    const Covey__Internal__V1__ListLogsResponse *list = (const void *)answer;
    rc = rc ? rc : dir_make(folder, 0700, err);
    for (size_t i = 0; !rc && i < list->n_names; i++)
        rc = pull_log(in, channel, folder, list->names[i], source, err);
    arena_clear(&arena);
    rpc_channel_unref(channel);
    free(id);
    free(folder);
    return rc;
}

int transfer__pull_logs(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct error *err)
{
    struct pull in = {.host = host, .spec = request->spec};
    if (instances__check_spec(request->spec, err) || instances__check_spec(request->source, err))
        return err->code;
    return pull_logs(&in, request->address, request->source, err);
}

static int pull_instance(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct rpc_call *call, struct error *err)
{
    struct pull in = {.host = host, .spec = request->spec, .make = make_instance, .streamed = {.like = request->volume ? request->like : NULL, .keep_base = request->keep_base, .compare = request->compare, .after = request->after}};
    if (instances__check_spec(request->spec, err))
        return err->code;
    if (!request->source && !request->volume)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no source");
    in.address = request->address;
    in.source = request->volume;
    if (request->volume && request->like)
        return pull_update(&in, call, err);
    if (request->volume)
        return pull_whole(&in, call, err);
    const Covey__Internal__V1__VolumeSpec root = root_of(request->source);
    in.source = &root;
    if (!str_empty(root.id) && pull_stream(&in, request->address, &root, true, call)) {
        struct error why = ERROR_INIT; /* a move must not fail for a log */
        if (pull_logs(&in, request->address, request->source, &why))
            log_warn("instance.logs", "instance=%s error=\"%s\"", request->source->name, why.text);
        return STATUS_OK;
    }
    return pull_from(&in, request->address, "FetchInstance", &request->source->base, call, err);
}

static int pull_volume(struct host *host, const Covey__Internal__V1__PullVolumeRequest *request, struct rpc_call *call, struct error *err)
{
    struct pull in = {.host = host, .volume = request->target, .make = make_volume, .streamed = {.like = request->like, .keep_base = request->keep_base, .compare = request->compare, .after = request->after}};
    if (!request->source || !request->target)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no source or no target");
    struct opened_volume target; /* a move takes over the snapshots of a replica */
    const bool exists = !volume__locate(host, request->target, &target, ERROR_IGNORED) && !target.pool.driver->shared && !volume__is_root(request->target) && access(target.path, F_OK) == 0;
    const int completed = exists && request->keep_base ? deltas__complete(target.path, err) : STATUS_OK; /* after an interrupted request */
    volume__close(&target);
    if (exists)
        return completed;
    in.address = request->address;
    in.source = request->source;
    if (request->like)
        return pull_update(&in, call, err);
    return pull_whole(&in, call, err);
}

/* ---- after a break ---- */

/* A connection that broke, or a source that starts anew: what was half here is gone, and the same volume begins again. Those that came before it are there. */
bool transfer__goes_on(const struct host *host, const struct rpc_call *call, int64_t until_ms, struct error *err)
{
    if (err->code != STATUS_UNAVAILABLE || host->stopping || time_mono_ms() > until_ms || (call && rpc_call_cancelled(call)))
        return false;
    log_info("transfer.again", "error=\"%s\"", err->text);
    usleep(BREAK_PAUSE_MS * 1000);
    *err = (struct error)ERROR_INIT;
    return true;
}

int transfer__pull(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct rpc_call *call, struct error *err)
{
    int rc = pull_instance(host, request, call, err);
    for (const int64_t until = time_mono_ms() + TRANSFER_BREAK_MS_MAX; rc && transfer__goes_on(host, call, until, err);)
        rc = pull_instance(host, request, call, err);
    return rc;
}

int transfer__pull_volume(struct host *host, const Covey__Internal__V1__PullVolumeRequest *request, struct rpc_call *call, struct error *err)
{
    int rc = pull_volume(host, request, call, err);
    for (const int64_t until = time_mono_ms() + TRANSFER_BREAK_MS_MAX; rc && transfer__goes_on(host, call, until, err);)
        rc = pull_volume(host, request, call, err);
    return rc;
}
