/* See idle.h. */
#include "idle.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/services/transfer/route.h"
#include "server/services/volumes/backup_places.h"
#include "server/services/volumes/replica_exact.h"
#include "verify.h"
#include <string.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__Internal__V1__SnapshotVolumeRequest Source;
typedef Covey__Internal__V1__DetectChangesRequest Request;
typedef Covey__Internal__V1__DetectChangesResponse Response;

/* ---- the rows ---- */

struct loading {
    struct idle_check *check;
    struct arena *arena;
    struct replica_assessment assessment;
};

static int find_replicas(struct sql *sql, struct loading *in, const struct replica_targets *targets, struct error *err)
{
    struct idle_check *check = in->check;
    for (size_t i = 0; i < targets->count; i++) {
        const struct replica_status *status = replica_status_on(&in->assessment, targets->members[i]);
        bool exact = false;
        if (status != NULL && replica_is_exact(sql, status->replica, &exact, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (status == NULL || !exact || status->faulty || status->missing_snapshots > 0 ||
            str_empty(status->replica->fingerprint) ||
            (i > 0 && status->replica->taken_ns != check->replicas[0]->taken_ns)) {
            check->replica_count = 0;
            return STATUS_OK;
        }
        check->replicas[check->replica_count++] = status->replica;
    }
    check->possible = check->replica_count > 0;
    return STATUS_OK;
}

static void add_to_settings(struct loading *in, const ProtobufCMessage *message)
{
    char *settings = in->check->settings;
    const size_t length = strlen(settings);
    uint8_t *bytes = arena_alloc(in->arena, length + protobuf_c_message_get_packed_size(message) + 1);
    memcpy(bytes, settings, length + 1);
    sha256_hex(bytes, length + protobuf_c_message_pack(message, bytes + length), settings);
}

/* A replica whose source has neither a snapshot nor a digest cannot be verified until it is sent again. */
static int find_source(struct sql *sql, struct loading *in, Source *source, int64_t of, struct error *err)
{
    struct idle_check *check = in->check;
    const int64_t taken_ns = check->replicas[0]->taken_ns;
    const char *digest = NULL;
    const int status = replica_digest_find(sql, check->replicas[0], source->volume, of, &digest, in->arena, err);
    source->snapshot = replica_source_spec(&in->assessment.parts, source->volume, of, taken_ns, in->arena);
    check->possible = source->snapshot != NULL || digest != NULL;
    return status;
}

/* `of` is the row of a custom volume, or 0 for the root. */
static int add_volume(struct sql *sql, struct loading *in, VolumeSpec *live, int64_t of, int64_t pool, Source **out,
                      struct error *err)
{
    struct idle_check *check = in->check;
    const struct replica_parts *parts = &in->assessment.parts;
    Source *source = *out = arena_alloc(in->arena, sizeof *source);
    covey__internal__v1__snapshot_volume_request__init(source);
    source->volume = live;
    add_to_settings(in, &live->base);
    if (check->possible && find_source(sql, in, source, of, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < check->replica_count; i++) {
        const struct replica *replica = check->replicas[i];
        const struct replica_part *part = replica_parts_find(parts, replica->member, of, 0);
        covey_assert(of == 0 || part != NULL); /* the replica would be faulty */
        check->copies = arena_grow(in->arena, check->copies, check->copy_count, sizeof *check->copies);
        struct idle_copy *copy = &check->copies[check->copy_count++];
        copy->member = replica->member;
        if (replica_copy_spec(sql, live, pool, replica->member, of == 0 ? replica->volume : part->volume, in->arena,
                              &copy->volume, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int add_volumes(struct sql *sql, struct loading *in, struct error *err)
{
    struct idle_check *check = in->check;
    const struct instance *instance = check->instance;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    struct followers followers;
    if (instance_agent_spec(sql, instance, in->arena, &spec, err) != STATUS_OK ||
        followers_load(sql, instance, in->arena, &followers, err) != STATUS_OK ||
        add_volume(sql, in, root_volume(spec, in->arena), 0, instance->pool_id, &check->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    add_to_settings(in, &spec->base);
    check->source->n_others = followers.count;
    check->source->others = arena_alloc(in->arena, (followers.count + 1) * sizeof(void *));
    for (size_t i = 0; i < followers.count; i++) {
        const struct volume *volume = &followers.volumes[i];
        VolumeSpec *live = NULL;
        if (volume_spec(sql, volume, in->arena, &live, err) != STATUS_OK ||
            add_volume(sql, in, live, volume->id, volume->pool_id, &check->source->others[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int idle_check_load(struct sql *sql, const struct instance *instance, const struct online_members *online,
                    const struct replica_targets *targets, struct arena *arena, struct idle_check *out,
                    struct error *err)
{
    struct loading in = {.check = out, .arena = arena};
    *out = (struct idle_check){.instance = instance, .fingerprint = "", .mark = ""};
    if (replica_date_next(sql, instance, &out->date, err) != STATUS_OK ||
        replicas_assess(sql, instance, online, NULL, arena, &in.assessment, err) != STATUS_OK ||
        find_replicas(sql, &in, targets, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_volumes(sql, &in, err);
}

/* ---- the hosts ---- */

static const char *combine_fingerprint(const struct idle_check *check, const char *of_files, struct arena *arena)
{
    char hash[65];
    const char *both = arena_printf(arena, "%s %s", check->settings, of_files);
    sha256_hex(both, strlen(both), hash);
    return str_empty(of_files) ? "" : arena_strdup(arena, hash);
}

/* Returns NULL without a complete answer. */
static const Response *detect_changes(struct op *op, uint64_t member, const Request *request, int64_t timeout_ms,
                                      struct arena *arena)
{
    Response *response = NULL;
    struct error why = ERROR_INIT;
    const struct agent_route route =
        op != NULL ? to_agent_until_cancelled(op, member, timeout_ms) : to_agent_as_leader(member, arena, timeout_ms);
    if (replica_agent_detect_changes(route, request, &response, &why) != STATUS_OK) {
        log_info("replicas.idle", "error=\"%s\"", why.text);
        return NULL;
    }
    return response->n_sources == request->n_sources && response->n_intact == request->n_copies ? response : NULL;
}

static const Response *ask_sources(const struct idle_check *checks, size_t count, bool only_times, int64_t timeout_ms,
                                   struct arena *arena)
{
    Request request = COVEY__INTERNAL__V1__DETECT_CHANGES_REQUEST__INIT;
    request.only_times = only_times;
    request.sources = arena_alloc(arena, count * sizeof(void *));
    for (; request.n_sources < count; request.n_sources++) {
        request.sources[request.n_sources] = checks[request.n_sources].source;
    }
    return detect_changes(checks[0].op, checks[0].instance->member, &request, timeout_ms, arena);
}

void idle_marks_read(struct idle_check *checks, size_t count, int64_t timeout_ms, struct arena *arena)
{
    const Response *response = count > 0 ? ask_sources(checks, count, true, timeout_ms, arena) : NULL;
    for (size_t i = 0; response != NULL && i < count; i++) {
        checks[i].mark = combine_fingerprint(&checks[i], response->sources[i]->fingerprint, arena);
    }
}

static void check_sources(struct idle_check *checks, size_t count, int64_t timeout_ms, struct arena *arena)
{
    const Response *response = ask_sources(checks, count, false, timeout_ms, arena);
    for (size_t i = 0; response != NULL && i < count; i++) {
        struct idle_check *check = &checks[i];
        check->fingerprint = combine_fingerprint(check, response->sources[i]->fingerprint, arena);
        check->unchanged = check->possible && response->sources[i]->equals_snapshots &&
                           str_eq(check->fingerprint, check->replicas[0]->fingerprint);
    }
}

bool idle_check_source(struct idle_check *check, int64_t timeout_ms, struct arena *arena)
{
    check->unchanged = false;
    if (check->possible) {
        check_sources(check, 1, timeout_ms, arena);
    }
    return check->unchanged;
}

static void check_copies_on(uint64_t member, struct idle_check *checks, size_t count, int64_t timeout_ms,
                            struct arena *arena)
{
    Request request = COVEY__INTERNAL__V1__DETECT_CHANGES_REQUEST__INIT;
    size_t *owners = NULL;
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; checks[i].unchanged && k < checks[i].copy_count; k++) {
            if (checks[i].copies[k].member == member) {
                owners = arena_grow(arena, owners, request.n_copies, sizeof *owners);
                owners[request.n_copies] = i;
                request.copies = arena_grow(arena, request.copies, request.n_copies, sizeof(void *));
                request.copies[request.n_copies++] = checks[i].copies[k].volume;
            }
        }
    }
    const Response *response = detect_changes(checks[0].op, member, &request, timeout_ms, arena);
    for (size_t i = 0; i < request.n_copies; i++) {
        if (response == NULL || !response->intact[i]) {
            checks[owners[i]].unchanged = false;
        }
    }
}

void idle_checks_run(struct idle_check *checks, size_t count, int64_t timeout_ms, struct arena *arena)
{
    uint64_t *asked = NULL;
    size_t asked_count = 0;
    if (count == 0) {
        return;
    }
    check_sources(checks, count, timeout_ms, arena);
    for (size_t i = 0; i < count; i++) {
        for (size_t k = 0; checks[i].unchanged && k < checks[i].replica_count; k++) {
            const uint64_t member = checks[i].replicas[k]->member;
            if (!members_contain(asked, asked_count, member)) {
                asked = arena_grow(arena, asked, asked_count, sizeof member);
                asked[asked_count++] = member;
                check_copies_on(member, checks, count, timeout_ms, arena);
            }
        }
    }
}

/* ---- the new date ---- */

static int check_rows(struct sql *sql, const struct idle_check *check, struct error *err)
{
    const struct instance *instance = check->instance;
    for (size_t i = 0; i < check->replica_count; i++) {
        int64_t count = 0;
        if (sql_get_int(sql, &count, err,
                        "SELECT count(*) FROM instances_replicas r JOIN instances i ON i.id = r.instance_id"
                        " WHERE r.id = ?1 AND r.taken_date = ?2 AND r.state <> ?3 AND i.node_id = ?4"
                        " AND i.storage_pool_id = ?5 AND i.volume = ?6",
                        "iiiiis", check->replicas[i]->id, check->replicas[i]->taken_ns, (int64_t)REPLICA_DAMAGED,
                        (int64_t)instance->member, instance->pool_id, instance->volume) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            return error_set(err, STATUS_ABORTED, "The instance or its replicas were changed meanwhile");
        }
    }
    return replica_date_check(sql, instance, &check->date, err);
}

/* The date also ties a replica to its volumes and to its source. Digests keep the date on which they were read. */
static int advance_parts(struct sql *sql, const struct idle_check *check, uint64_t member, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE instances_replicas_parts SET taken_date = ?3 WHERE instance_id = ?1 AND taken_date = ?2"
                    " AND node_id = ?4 AND kind <> ?5",
                    "iiiii", check->instance->id, check->replicas[0]->taken_ns, check->date.taken_ns, (int64_t)member,
                    (int64_t)PART_SNAPSHOT);
}

int idle_check_confirm(struct sql *sql, const struct idle_check *check, struct error *err)
{
    const struct replica_date *date = &check->date;
    covey_assert(check->unchanged);
    if (check_rows(sql, check, err) != STATUS_OK ||
        backup_places_rewind(sql, check->instance->id, check->replicas[0]->lineage, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < check->replica_count; i++) {
        if (advance_parts(sql, check, check->replicas[i]->member, err) != STATUS_OK ||
            sql_exec(sql, err,
                     "UPDATE instances_replicas SET taken_date = ?2, ahead = ?3, rest_mark = ?4,"
                     " state = CASE state WHEN ?6 THEN state ELSE ?5 END WHERE id = ?1",
                     "iiiiii", check->replicas[i]->id, date->taken_ns, date->ahead_ns, date->rest_mark,
                     (int64_t)REPLICA_GOOD, (int64_t)REPLICA_HELD) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return advance_parts(sql, check, check->instance->member, err);
}
