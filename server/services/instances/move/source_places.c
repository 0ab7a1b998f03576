/* See source_places.h. */
#include "source_places.h"

#include "covey/internal/v1/replica_copies.call.h"
#include "proto/core/hint.h"
#include "proto/core/time_units.h"
#include "server/model/keys/project_name.h"
#include "server/model/refusals.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/transfer/route.h"
#include "server/services/transfer/transfer.h"
#include "server/services/volumes/lineages.h"
#include "server/services/volumes/own.h"
#include "server/services/volumes/replica_exact.h"
#include "server/services/volumes/replica_parts.h"
#include "server/services/volumes/replica_rows.h"
#include "server/services/volumes/reserved.h"
#include "server/services/volumes/volumes.h"
#include <inttypes.h>
#include <string.h>

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;
typedef Covey__Internal__V1__PlacesRequest Request;
typedef Covey__Internal__V1__Places Places;

enum { PLACES_MS = 20 * 1000 }; /* without an operation */

/* An instance that is restored from a backup may keep its UUID and its custom volumes, but counts from the start. */
static char *owner_of(const struct instance *instance, struct arena *arena)
{
    return arena_printf(arena, "%s/%" PRId64, instance_uuid(instance), instance->id);
}

static Request build_request(const struct instance *instance, VolumeSpec **volumes, size_t count, struct arena *arena)
{
    Request request = COVEY__INTERNAL__V1__PLACES_REQUEST__INIT;
    request.owner = owner_of(instance, arena);
    request.volumes = volumes;
    request.n_volumes = count;
    return request;
}

static int read_places(struct agent_route route, const Request *request, Places **out, struct error *err)
{
    if (replica_agent_read_places(route, request, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_complete = (*out)->n_lineages == request->n_volumes && (*out)->n_exist == request->n_volumes;
    return is_complete ? STATUS_OK : error_set(err, STATUS_INTERNAL, "The member has not reported on all volumes");
}

static bool names_volume(struct replica_sources sources, const VolumeSpec *volume, struct arena *arena)
{
    return strstr(sources.ids, arena_printf(arena, " %s ", volume->id)) != NULL;
}

/* ---- marking ---- */

struct replica_sources source_places_write(struct agent_route route, const struct instance *instance,
                                           VolumeSpec **volumes, size_t count, const char *lineage, struct arena *arena)
{
    Request request = build_request(instance, volumes, count, arena);
    struct replica_sources out = {.ids = " "};
    struct error why = ERROR_INIT;
    request.lineage = (char *)lineage;
    for (size_t i = 0; i < count; i++) {
        out.ids = arena_printf(arena, "%s%s ", out.ids, volumes[i]->id);
    }
    out.is_marked = replica_agent_write_places(route, &request, NULL, &why) == STATUS_OK;
    if (!out.is_marked) {
        log_info("replicas.unmarked", "instance=%s error=\"%s\"", instance->name, why.text);
    }
    return out;
}

int source_places_record(struct sql *sql, const char *root, struct replica_sources sources, struct error *err)
{
    return sql_exec(sql, err, "UPDATE instances_replicas SET sources = ?2, is_marked = ?3 WHERE volume = ?1", "ssi",
                    root, sources.ids, (int64_t)sources.is_marked);
}

static int load_sources(struct sql *sql, const char *root, struct arena *arena, struct replica_sources *out,
                        struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT sources, is_marked FROM instances_replicas WHERE volume = ?1", "s", root);
    *out = (struct replica_sources){.ids = ""};
    if (sql_next(row)) {
        *out = (struct replica_sources){arena_strdup(arena, sql_text(row, 0)), sql_int(row, 1) != 0};
    }
    return sql_done(row, err);
}

/* ---- the instance's volumes ---- */

struct sourced_replica {
    const struct replica *root;
    struct replica_sources sources;
};

struct search {
    struct op *op;
    struct arena *arena;
    int64_t id;
    struct instance *instance;
    const char *own; /* its lineage */
    int64_t only;    /* the row of the one custom volume to examine; 0 for all and the root */
    struct sourced_replica *replicas;
    size_t replica_count;
    struct replica_parts parts;
    VolumeSpec **volumes;
    int64_t *rows; /* of the volumes; 0 for the root */
    size_t count;
    Places *places;
    struct volume *followers;
    size_t follower_count;
    bool lacks_source;
};

static struct agent_route route_to_source(const struct search *in)
{
    return in->op != NULL ? to_agent_until_cancelled(in->op, in->instance->member, TRANSFER_MS)
                          : to_agent(in->instance->member, in->arena, PLACES_MS);
}

static int add_custom_volume(struct sql *sql, struct search *in, int64_t row, struct error *err)
{
    struct volume *volume = NULL;
    for (size_t i = 0; i < in->count; i++) {
        if (in->rows[i] == row) {
            return STATUS_OK;
        }
    }
    if (volume_load(sql, row, in->arena, &volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume->remote || volume->member != in->instance->member) {
        return STATUS_OK;
    }
    in->rows[in->count] = row;
    return volume_spec(sql, volume, in->arena, &in->volumes[in->count++], err);
}

/* A replica from which the instance is not known to descend is safe anyway. */
static int read_replicas(struct sql *sql, struct search *in, struct error *err)
{
    struct replica *rows = NULL;
    size_t count = 0;
    if (lineage_load(sql, in->id, in->arena, &in->own, err) != STATUS_OK ||
        replicas_load(sql, &(struct replica_filter){.instance = in->id}, in->arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->replicas = arena_alloc(in->arena, (count + 1) * sizeof *in->replicas);
    in->replica_count = 0;
    for (size_t i = 0; i < count; i++) {
        if (rows[i].snapshot != 0 || replica_is_missing(&rows[i]) || !lineage_contains(in->own, rows[i].lineage)) {
            continue;
        }
        struct sourced_replica *one = &in->replicas[in->replica_count++];
        one->root = &rows[i];
        if (load_sources(sql, rows[i].volume, in->arena, &one->sources, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_volumes(struct sql *sql, void *ud, struct error *err)
{
    struct search *in = ud;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    const int status = read_replicas(sql, in, err);
    if (status != STATUS_OK || in->replica_count == 0) {
        return status;
    }
    if (instance_load_id(sql, in->id, in->arena, &in->instance, err) != STATUS_OK ||
        instance_agent_spec(sql, in->instance, in->arena, &spec, err) != STATUS_OK ||
        replica_parts_load(sql, in->id, in->arena, &in->parts, err) != STATUS_OK ||
        volumes_that_follow(sql, in->instance->project_id, in->id, in->instance->member, &in->instance->expanded,
                            in->arena, &in->followers, &in->follower_count, err) != STATUS_OK ||
        reserved_volumes_add_replicated(sql, in->id, in->arena, &in->followers, &in->follower_count, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    in->rows = arena_alloc(in->arena, (in->parts.count + 1) * sizeof *in->rows);
    in->volumes = (VolumeSpec **)arena_alloc(in->arena, (in->parts.count + 1) * sizeof(void *));
    in->rows[0] = 0;
    in->volumes[0] = root_volume(spec, in->arena);
    in->count = 1;
    for (size_t i = 0; i < in->parts.count; i++) {
        const struct replica_part *part = &in->parts.items[i];
        if (part->kind == PART_VOLUME && add_custom_volume(sql, in, part->of, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Any other volume was created later than the replica, so a disk that has it is not older. */
static bool is_source(const struct search *in, size_t index, const struct sourced_replica *replica)
{
    const int64_t row = in->rows[index];
    if (row != 0 && replica_parts_find(&in->parts, replica->root->member, row, 0) == NULL) {
        return false;
    }
    return str_eq(replica->sources.ids, SOURCES_PRESENT) ||
           names_volume(replica->sources, in->volumes[index], in->arena);
}

/* Without a mark, the volume has the replica's writes if its host has not booted since, or if its pool still has the
 * hidden snapshot that was sent. */
static int find_other_evidence(const struct search *in, size_t index, const struct replica *root, bool *exists,
                               struct error *err)
{
    const int64_t age_ns = time_unix_ns() - replica_date_ns(root);
    VolumeSpec *base = replica_source_spec(&in->parts, in->volumes[index], in->rows[index], root->taken_ns, in->arena);
    const Request request = build_request(in->instance, &base, 1, in->arena);
    Places *answer = NULL;
    *exists = age_ns >= 0 && age_ns / NS_PER_MS < in->places->uptime_ms;
    if (*exists || base == NULL) {
        return STATUS_OK;
    }
    const int status = read_places(route_to_source(in), &request, &answer, err);
    *exists = status == STATUS_OK && answer->exist[0];
    return status;
}

/* Sets *place to the lineage that the volume is known to have reached, or to NULL if no replica of it has more. */
static int find_place(const struct search *in, size_t index, const char **place, struct error *err)
{
    const char *reached = in->places->lineages[index];
    for (const struct sourced_replica *one = in->replicas; one < in->replicas + in->replica_count; one++) {
        bool is_proven = false;
        if (!one->sources.is_marked && is_source(in, index, one) && !lineage_contains(reached, one->root->lineage) &&
            find_other_evidence(in, index, one->root, &is_proven, err) != STATUS_OK) {
            return (int)err->code;
        }
        reached = is_proven ? one->root->lineage : reached;
    }
    *place = NULL;
    for (const struct sourced_replica *one = in->replicas; one < in->replicas + in->replica_count; one++) {
        if (is_source(in, index, one) && !lineage_contains(reached, one->root->lineage)) {
            *place = lineage_contains(in->own, reached) ? reached : "";
        }
    }
    return STATUS_OK;
}

static bool is_sent(const struct search *in, size_t index)
{
    bool found = in->rows[index] == 0;
    for (size_t i = 0; i < in->follower_count; i++) {
        found |= in->followers[i].id == in->rows[index];
    }
    return found;
}

/* The rows are read again, because the volume may have been deleted, moved or replaced on request meanwhile. */
static int examine_missing(struct search *in, const VolumeSpec *volume, const char **place, struct error *err)
{
    struct search now = {.arena = in->arena, .id = in->id};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, &now, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < now.count; i++) {
        for (size_t k = 0; k < now.replica_count && str_eq(now.volumes[i]->id, volume->id); k++) {
            if (is_source(&now, i, &now.replicas[k])) {
                in->lacks_source = true;
                *place = is_sent(&now, i) ? NULL : "";
            }
        }
    }
    return STATUS_OK;
}

/* The rows are read first, so an update in between can only make the marks later. */
static int search_older(struct search *in, const char **place, struct error *err)
{
    *place = NULL;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, in, NULL, err);
    if (status != STATUS_OK || in->replica_count == 0) {
        return status;
    }
    const Request request = build_request(in->instance, in->volumes, in->count, in->arena);
    if (read_places(route_to_source(in), &request, &in->places, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in->count; i++) {
        const char *one = NULL;
        if (in->only != 0 && in->rows[i] != in->only) {
            continue;
        }
        if ((in->places->exist[i] ? find_place(in, i, &one, err) : examine_missing(in, in->volumes[i], &one, err)) !=
            STATUS_OK) {
            return (int)err->code;
        }
        if (one != NULL && (*place == NULL || str_empty(one) || lineage_contains(*place, one))) {
            *place = one;
        }
    }
    return STATUS_OK;
}

int source_places_find_older(struct op *op, int64_t instance, struct arena *arena, struct older_source *out,
                             struct error *err)
{
    struct search in = {.op = op, .arena = arena, .id = instance};
    const int status = search_older(&in, &out->place, err);
    out->own = in.own;
    out->lacks_source = in.lacks_source;
    return status;
}

int source_places_catch_up(int64_t instance, struct arena *arena, bool *is_older, struct error *err)
{
    struct search in = {.arena = arena, .id = instance};
    const char *place = NULL;
    const int status = search_older(&in, &place, err);
    *is_older = status == STATUS_OK && place != NULL;
    for (size_t i = 0; status == STATUS_OK && place == NULL && i < in.count; i++) {
        for (const struct sourced_replica *one = in.replicas; one < in.replicas + in.replica_count; one++) {
            if (in.places->exist[i] && is_source(&in, i, one) &&
                !lineage_contains(in.places->lineages[i], one->root->lineage)) {
                source_places_write(route_to_source(&in), in.instance, &in.volumes[i], 1, one->root->lineage, arena);
            }
        }
    }
    return status;
}

/* ---- requests that discard replicated data ---- */

int source_places_guard_instance(int64_t instance, struct arena *arena, struct error *err)
{
    struct search in = {.arena = arena, .id = instance};
    const char *place = NULL;
    const int status = search_older(&in, &place, err);
    if (status != STATUS_OK || (place == NULL && !in.lacks_source)) {
        return status;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "A replica of the instance has data that its member may have lost");
    return error_hint_shell(err, "continue from it[ with \"covey replica promote\"], or set replica.members=0 and wait "
                                 "until it has become a -lost copy");
}

static int read_replicated(struct sql *sql, void *ud, struct error *err)
{
    struct search *in = ud;
    return sql_get_int(sql, &in->id, err,
                       "SELECT coalesce(min(instance_id), 0) FROM instances_replicas_parts"
                       " WHERE storage_volume_id = ?1 AND instance_id > ?2",
                       "ii", in->only, in->id);
}

static int refuse_for_volume(const struct instance *instance, const char *project, struct arena *arena,
                             struct error *err)
{
    error_set(err, STATUS_FAILED_PRECONDITION, "A replica has data of the volume that its member may have lost");
    if (!str_eq(instance->project, project)) {
        return error_hint(err, "the replica is of an instance in another project; its update keeps it as a -lost copy");
    }
    return error_advise(err, REMEDY(REPLICA_UPDATE, .project = instance->project, .instance = instance->name),
                        "keep it as a -lost copy first[, with {}, or with replica.members=0 if that fails]");
}

int source_places_guard_volume(int64_t volume, const char *project, struct arena *arena, struct error *err)
{
    for (int64_t previous = 0;;) {
        struct search in = {.arena = arena, .id = previous, .only = volume};
        const char *place = NULL;
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_replicated, &in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (in.id == 0) {
            return STATUS_OK;
        }
        if (search_older(&in, &place, err) != STATUS_OK) {
            return error_prefix(err, "Failed to compare the volume with its replicas");
        }
        if (place != NULL || in.lacks_source) {
            return refuse_for_volume(in.instance, project, arena, err);
        }
        previous = in.id;
    }
}

/* ---- `-lost` instances ---- */

/* Any marked replica gives a true bound, so the date only chooses the most useful one. */
int source_places_record_lost(struct sql *sql, const struct instance *instance, int64_t lost, struct arena *arena,
                              struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_lost_places (lost_id, owner, sources, lineage)"
                    " SELECT i.id, ?3, r.sources, r.lineage FROM instances i, instances_replicas r WHERE i.id = ?2"
                    " AND r.instance_id = ?1 AND r.is_marked AND instr(r.sources, ' ' || i.volume || ' ')"
                    " ORDER BY r.taken_date DESC LIMIT 1",
                    "iis", instance->id, lost, owner_of(instance, arena));
}

int source_places_check(struct agent_route route, const struct known_place *place, VolumeSpec *volume,
                        struct arena *arena, struct error *err)
{
    Request request = COVEY__INTERNAL__V1__PLACES_REQUEST__INIT;
    Places *places = NULL;
    request.owner = (char *)place->owner;
    request.volumes = &volume;
    request.n_volumes = 1;
    if (!names_volume(place->sources, volume, arena)) {
        return STATUS_OK;
    }
    if (read_places(route, &request, &places, err) != STATUS_OK) {
        return (int)err->code;
    }
    return !places->exist[0] || lineage_contains(places->lineages[0], place->lineage)
               ? STATUS_OK
               : error_set(err, STATUS_DATA_LOSS, "Its disk has gone back to an older state");
}

/* ---- the source of a move ---- */

struct kept_source {
    struct arena *arena;
    int64_t id;
    const char *root;
    struct instance *instance;
    const char *lineage;
    struct replica_sources sources;
};

static int read_kept(struct sql *sql, void *ud, struct error *err)
{
    struct kept_source *in = ud;
    AUTO(free_memory) char *lineage = NULL;
    if (sql_get_text(sql, &lineage, err, "SELECT lineage FROM instances_replicas WHERE volume = ?1", "s", in->root) !=
            STATUS_OK ||
        load_sources(sql, in->root, in->arena, &in->sources, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->lineage = arena_strdup(in->arena, lineage);
    return instance_load_id(sql, in->id, in->arena, &in->instance, err);
}

static int write_kept(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct kept_source *in = ud;
    return source_places_record(sql, in->root, in->sources, err);
}

/* The move is over, and the next update replaces these volumes, so a failure is only logged. */
void source_places_mark_kept(struct agent_route route, int64_t instance, VolumeSpec **volumes, size_t count,
                             struct arena *arena)
{
    struct kept_source in = {.arena = arena, .id = instance, .root = volumes[0]->id};
    struct error why = ERROR_INIT;
    int status = daemon_read(the_daemon, DB_LOCAL, read_kept, &in, NULL, &why);
    if (status == STATUS_OK) {
        in.sources = source_places_write(route, in.instance, volumes, count, in.lineage, arena);
        status = daemon_write(the_daemon, NULL, write_kept, &in, NULL, NULL, NULL, &why);
    }
    if (status != STATUS_OK) {
        log_info("replicas.unmarked", "volume=%s error=\"%s\"", in.root, why.text);
    }
}

int source_places_check_kept(struct agent_route route, const struct replica *root, VolumeSpec *copy,
                             struct arena *arena, struct error *err)
{
    struct kept_source in = {.arena = arena, .id = root->instance, .root = root->volume};
    const int status = daemon_read(the_daemon, DB_LOCAL, read_kept, &in, NULL, err);
    if (status != STATUS_OK || !in.sources.is_marked) {
        return status;
    }
    const struct known_place place = {owner_of(in.instance, arena), in.lineage, in.sources};
    return source_places_check(route, &place, copy, arena, err);
}
