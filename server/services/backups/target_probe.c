/* Tests a backup target from every member, and finds out what it holds. See target.h. */
#include "target.h"

#include "covey/internal/v1/backup_target.call.h"
#include "proto/core/json_text.h"
#include "restic.h"
#include "server/agent/restic/program.h"
#include "server/agent/restic/trial.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include <stdlib.h>
#include <string.h>

enum {
    PROBE_ID_BYTES = 8,
    TRIAL_KEY_BYTES = 32,
    PROBE_MS_MAX = 5 * 60 * 1000, /* each of its requests has a shorter limit */
};

typedef Covey__Internal__V1__BackupTargetProbe Probe;
typedef Covey__Internal__V1__ProbeBackupTargetRequest Request;

/* ---- on each member ---- */

static const char *new_probe_key(struct arena *arena)
{
    char id[2 * PROBE_ID_BYTES + 1];
    random_hex(id, PROBE_ID_BYTES);
    return arena_printf(arena, BUCKET_PROBE_PREFIX "%s", id);
}

static int write_probe(const struct bucket *bucket, const char *key, struct arena *arena, const char **region,
                       struct error *err)
{
    json_t *answer = NULL;
    if (bucket_run("s3-probe", bucket_command(bucket, key, arena), &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *region = arena_strdup(arena, json_text(answer, "region"));
    json_decref(answer);
    return STATUS_OK;
}

/* A member whose mount is missing can write into the mount point, but does not see the leader's object there. */
static int check_list(const struct bucket *bucket, const char *own, const char *witness, struct arena *arena,
                      struct error *err)
{
    const char **names = NULL;
    size_t count = 0;
    bool has_own = false, has_witness = *witness == '\0';
    if (bucket_list_names(bucket, BUCKET_PROBE_PREFIX, arena, &names, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        has_own = has_own || str_eq(names[i], own);
        has_witness = has_witness || str_eq(names[i], witness);
    }
    if (!has_own) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The target does not list an object that it has accepted");
    }
    return has_witness
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "%s%s does not have the same contents as on the leader%s",
                           bucket->url, bucket->directory,
                           *bucket->directory != '\0' ? ": mount one shared file system on every member" : "");
}

static bool is_on_root(const struct bucket *bucket, struct arena *arena)
{
    json_t *answer = NULL;
    const bool on_root =
        *bucket->directory != '\0' &&
        bucket_run("directory-check", bucket_command(bucket, "", arena), &answer, ERROR_IGNORED) == STATUS_OK &&
        json_is_true(json_object_get(answer, "on_root"));
    json_decref(answer);
    return on_root;
}

static void probe_storage(const struct bucket *bucket, const char *witness, struct arena *arena, Probe *out)
{
    struct error err = ERROR_INIT;
    const char *key = new_probe_key(arena), *region = NULL;
    if (write_probe(bucket, key, arena, &region, &err) != STATUS_OK ||
        check_list(bucket, key, witness, arena, &err) != STATUS_OK) {
        out->problem = arena_strdup(arena, err.text);
        if (err.code != STATUS_UNAVAILABLE && err.code != STATUS_DEADLINE_EXCEEDED) {
            bucket_delete(bucket, key, arena, ERROR_IGNORED); /* it may not exist */
        }
    } else if (bucket_delete(bucket, key, arena, &err) != STATUS_OK) {
        out->warning = arena_printf(arena, "Retention will fail, because objects cannot be deleted: %s",
                                    arena_strdup(arena, err.text));
    } else if (is_on_root(bucket, arena)) {
        out->warning =
            arena_printf(arena, "%s is on the host's root file system, so its backups would be lost with that disk.",
                         bucket->directory);
    }
}

static void probe_reading(const struct bucket *bucket, struct arena *arena, Probe *out)
{
    struct error err = ERROR_INIT;
    const char **names = NULL;
    size_t count = 0;
    const int status = bucket_list_names(bucket, BUCKET_PROBE_PREFIX, arena, &names, &count, &err);
    if (status != STATUS_OK && status != STATUS_UNKNOWN) { /* the second means that this daemon is stopping */
        out->problem = arena_strdup(arena, err.text);
    }
}

/* The temporary repository has a key of its own, because a new target has none yet. The caller releases the result. */
static json_t *trial_repository(const struct bucket *bucket, const Request *request)
{
    struct bucket keyed = *bucket;
    keyed.decryption_keys = request->repository_key;
    return restic_repository(&keyed, request->repository_path);
}

static int try_backup(const struct bucket *bucket, const Request *request, struct error *err)
{
    json_t *repository = trial_repository(bucket, request);
    const int status = restic_trial_save(the_daemon->host, repository, err);
    json_decref(repository);
    return status;
}

int probe_backup_target(struct rpc_call *call, const Covey__Internal__V1__ProbeBackupTargetRequest *request,
                        Probe **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct settings keys = {0};
    struct bucket bucket;
    settings_from_map(&keys, request->config, request->n_config, arena);
    if (bucket_of_settings(request->name, &keys, arena, &bucket, err) != STATUS_OK) {
        return (int)err->code;
    }
    bucket.unmarked = request->unmarked;
    Probe *out = *response = arena_alloc(arena, sizeof *out);
    covey__internal__v1__backup_target_probe__init(out);
    bucket.is_unobserved = true;
    if (request->only_reads) {
        probe_reading(&bucket, arena, out);
    } else {
        probe_storage(&bucket, request->witness, arena, out);
    }
    struct error unsuitable = ERROR_INIT;
    char *version = NULL;
    if (host_restic_check(&version, &unsuitable) == STATUS_OK) {
        out->restic_version = arena_strdup(arena, version);
    } else {
        out->restic_problem = arena_strdup(arena, unsuitable.text);
    }
    free(version);
    const bool tries =
        !str_empty(request->repository_path) && str_empty(out->problem) && str_empty(out->restic_problem);
    if (tries && try_backup(&bucket, request, &unsuitable) != STATUS_OK) {
        out->restic_problem = arena_printf(arena, "A trial backup has failed: %s", unsuitable.text);
    }
    return STATUS_OK;
}

/* ---- on the leader ---- */

struct round {
    const Covey__Internal__V1__ProbeBackupTargetRequest *request;
    struct member_probe *members;
    const char *restic_problem; /* of the leader, which creates the repositories for all members; or NULL */
    pthread_mutex_t lock;       /* protects the arena */
    struct arena *arena;
};

static void ask_member(void *ud, size_t index, struct arena *arena)
{
    struct round *round = ud;
    struct member_probe *member = &round->members[index];
    struct error err = ERROR_INIT;
    Probe failure = COVEY__INTERNAL__V1__BACKUP_TARGET_PROBE__INIT, *result = NULL;
    if (backup_target_agent_probe(to_agent(member->id, arena, PROBE_MS_MAX), round->request, &result, &err) !=
        STATUS_OK) {
        failure.problem = err.text;
        result = &failure;
        member->is_silent = true;
        member->offline = !member_online(the_daemon, member->id);
    }
    if (round->restic_problem != NULL && str_empty(result->restic_problem)) {
        result->restic_problem = (char *)round->restic_problem;
    }
    pthread_mutex_lock(&round->lock);
    member->result = (const Probe *)codec_copy(&result->base, round->arena);
    pthread_mutex_unlock(&round->lock);
}

/* What stays behind is small, and the members have reported a target that refuses deletions. */
static void remove_trial(const struct bucket *bucket, const Request *request, struct arena *arena)
{
    const char **names = NULL;
    size_t count = 0;
    if (*bucket->directory != '\0') {
        json_t *repository = trial_repository(bucket, request);
        restic_trial_remove(the_daemon->host, repository, ERROR_IGNORED);
        json_decref(repository);
        return;
    }
    int status = bucket_list_names(bucket, arena_printf(arena, "%s/", request->repository_path), arena, &names, &count,
                                   ERROR_IGNORED);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = bucket_delete(bucket, names[i], arena, ERROR_IGNORED);
    }
}

/* Names a new temporary repository in the request. Returns why that could not be created, or NULL. */
static const char *create_trial(const struct bucket *bucket, Request *request, struct arena *arena)
{
    struct error err = ERROR_INIT;
    char *version = NULL;
    const bool has_restic = host_restic_check(&version, ERROR_IGNORED) == STATUS_OK;
    free(version);
    if (!has_restic || restic_check_url(bucket, ERROR_IGNORED) != STATUS_OK) {
        return NULL; /* both are reported without a trial */
    }
    request->repository_path = arena_printf(arena, BUCKET_RESTIC_DIRECTORY "%s", new_probe_key(arena));
    request->repository_key = arena_alloc(arena, 2 * TRIAL_KEY_BYTES + 1);
    random_hex(request->repository_key, TRIAL_KEY_BYTES);
    json_t *repository = trial_repository(bucket, request);
    const int status = restic_trial_create(the_daemon->host, repository, &err);
    json_decref(repository);
    if (status == STATUS_OK) {
        return NULL;
    }
    remove_trial(bucket, request, arena);
    request->repository_path = "";
    return arena_printf(arena, "A trial repository could not be created: %s", err.text);
}

struct target_probe target_probe_members(const struct bucket *bucket, const struct settings *keys, bool tries_restic,
                                         struct arena *arena)
{
    Covey__Internal__V1__ProbeBackupTargetRequest request = COVEY__INTERNAL__V1__PROBE_BACKUP_TARGET_REQUEST__INIT;
    struct target_probe probe = {0};
    const char *witness = new_probe_key(arena);
    /* After a failure, the leader's own test gives the reason. */
    const bool has_witness = write_probe(bucket, witness, arena, &probe.region, ERROR_IGNORED) == STATUS_OK;
    request.name = (char *)bucket->name;
    struct bucket located = *bucket;
    struct settings sent = {0};
    settings_overlay(&sent, keys, arena);
    if (has_witness && *bucket->url != '\0' &&
        !str_empty(probe.region)) { /* restic does not follow a server's advice */
        located.region = probe.region;
        settings_set(&sent, "region", probe.region, arena);
    }
    const char *restic_problem = tries_restic && has_witness ? create_trial(&located, &request, arena) : NULL;
    request.config = settings_to_map(&sent, &covey__internal__v1__probe_backup_target_request__config_entry__descriptor,
                                     &request.n_config, arena);
    request.unmarked = bucket->unmarked;
    request.witness = (char *)(has_witness ? witness : "");
    const struct view *view = view_get();
    probe.members = arena_alloc(arena, (view->message->n_members + 1) * sizeof *probe.members);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            probe.members[probe.count].id = member->id;
            probe.members[probe.count++].name = arena_strdup(arena, daemon_clustered(the_daemon) ? member->name : "");
        }
    }
    view_unref(view);
    members_each(probe.count, ask_member,
                 &(struct round){&request, probe.members, restic_problem, PTHREAD_MUTEX_INITIALIZER, arena});
    if (!str_empty(request.repository_path)) {
        remove_trial(&located, &request, arena);
    }
    if (has_witness) {
        bucket_delete(bucket, witness, arena, ERROR_IGNORED); /* the members have reported such a failure */
    }
    return probe;
}

struct target_probe target_probe_reading(const struct bucket *bucket, const struct settings *keys,
                                         const uint64_t *members, size_t count, struct arena *arena)
{
    Request request = COVEY__INTERNAL__V1__PROBE_BACKUP_TARGET_REQUEST__INIT;
    struct target_probe probe = {.members = arena_alloc(arena, (count + 1) * sizeof *probe.members)};
    request.name = (char *)bucket->name;
    request.only_reads = true;
    request.config = settings_to_map(keys, &covey__internal__v1__probe_backup_target_request__config_entry__descriptor,
                                     &request.n_config, arena);
    const struct view *view = view_get();
    for (size_t i = 0; i < count; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, members[i]);
        if (member != NULL) {
            probe.members[probe.count].id = member->id;
            probe.members[probe.count++].name = arena_strdup(arena, daemon_clustered(the_daemon) ? member->name : "");
        }
    }
    view_unref(view);
    members_each(probe.count, ask_member,
                 &(struct round){&request, probe.members, NULL, PTHREAD_MUTEX_INITIALIZER, arena});
    return probe;
}

int target_check_key(const struct bucket *bucket, const struct stored *backup, struct arena *arena, enum key_fit *out,
                     struct error *err)
{
    const bool has_key = *bucket->decryption_keys != '\0';
    if (!backup->name.encrypted) {
        *out = *bucket->encryption_keys != '\0' ? KEY_IS_UNUSED : KEY_FITS;
        return STATUS_OK;
    }
    json_t *answer = NULL;
    if (has_key && bucket_run("s3-check-key", bucket_read_command(bucket, backup, arena), &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = !has_key ? KEY_IS_MISSING : json_is_true(json_object_get(answer, "fits")) ? KEY_FITS : KEY_IS_WRONG;
    json_decref(answer);
    return STATUS_OK;
}

bool target_has_other_key(const struct bucket *bucket, const struct stored *object, struct arena *arena)
{
    enum key_fit fit = KEY_FITS;
    return target_check_key(bucket, object, arena, &fit, ERROR_IGNORED) == STATUS_OK && fit == KEY_IS_WRONG;
}

/* A configuration does not count, because the next backup stores it again. */
int target_find_unopened(const struct bucket *bucket, const char *keys, struct arena *arena, const char **out,
                         struct error *err)
{
    struct bucket other = *bucket;
    struct stored *list = NULL;
    size_t count = 0;
    other.decryption_keys = keys;
    *out = NULL;
    if (bucket_list(bucket, "", arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && *out == NULL; i++) {
        enum key_fit fit = KEY_FITS, other_fit = KEY_IS_WRONG;
        if (!list[i].name.encrypted || list[i].name.kind == STORED_CONFIGURATION) {
            continue;
        }
        if (target_check_key(bucket, &list[i], arena, &fit, err) != STATUS_OK ||
            (fit != KEY_FITS && target_check_key(&other, &list[i], arena, &other_fit, err) != STATUS_OK)) {
            return (int)err->code;
        }
        *out = other_fit == KEY_FITS ? list[i].key : NULL;
    }
    return STATUS_OK;
}

/* A configuration is also stored before a backup that then fails, so its key proves less. */
static bool is_better_witness(const struct stored_name *name, const struct stored_name *other)
{
    const bool has_data = name->kind != STORED_CONFIGURATION, other_has_data = other->kind != STORED_CONFIGURATION;
    return has_data != other_has_data ? has_data : name->created_ms > other->created_ms;
}

int target_inspect(const struct bucket *bucket, struct arena *arena, struct target_content *out, struct error *err)
{
    struct stored *list = NULL;
    size_t count = 0;
    if (bucket_list(bucket, "", arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct target_content){.is_empty = count == 0, .key = count == 0 ? KEY_FITS : KEY_IS_WRONG};
    const struct stored *newest = NULL; /* of the present cluster; the list has one cluster after another */
    int64_t format_ms = -1;
    for (size_t i = 0; i < count; i++) {
        const struct stored_name *name = &list[i].name;
        out->backups += name->kind != STORED_CONFIGURATION;
        if ((name->kind == STORED_INSTANCE || name->kind == STORED_VOLUME) && name->created_ms > format_ms) {
            format_ms = name->created_ms;
            out->format = name->restic ? BACKUP_FORMAT_RESTIC : BACKUP_FORMAT_ARCHIVE;
        }
        newest = newest == NULL || is_better_witness(name, &newest->name) ? &list[i] : newest;
        if (i + 1 < count && str_eq(list[i + 1].name.cluster, name->cluster)) {
            continue;
        }
        if (out->key != KEY_FITS && target_check_key(bucket, newest, arena, &out->key, err) != STATUS_OK) {
            return (int)err->code;
        }
        newest = NULL;
    }
    return STATUS_OK;
}
