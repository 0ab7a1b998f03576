/* See disk_survey.h. */
#include "disk_survey.h"

#include "covey/internal/v1/disks.call.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/model/sql_values.h"
#include "server/model/storage/disk_states.h"
#include "server/model/storage/storage_keys.h"
#include "server/services/pools/pools.h"

#define RECONNECT_ADVICE                                                                                               \
    "The disk has no mirror. Connect it again if you can, and restart the host. If a pool then stays unavailable, "    \
    "the "                                                                                                             \
    "doctor says how to create it again."

enum { CALL_MS = 6000 };

static int read_pools(struct sql *sql, const struct disk_survey *survey, struct member_disks *member, struct error *err)
{
    struct arena *arena = survey->arena;
    Covey__Internal__V1__InspectDisksRequest *request = &member->request;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT p.id FROM storage_pools p JOIN storage_pools_nodes x ON x.storage_pool_id = p.id"
                  " WHERE x.node_id = ?1 AND x.state = " SQL_PHASED_CREATED " AND p.state = " SQL_PHASED_CREATED
                  " AND NOT p." POOL_REMOTE " AND (?2 IS NULL OR p.name = ?2) ORDER BY p.id",
                  "is", (int64_t)member->id, survey->pool);
    for (; sql_next(rows); request->n_pools++) {
        const size_t at = request->n_pools;
        request->pools = arena_grow(arena, request->pools, at, sizeof(void *));
        member->pool_ids = arena_grow(arena, member->pool_ids, at, sizeof *member->pool_ids);
        member->pool_ids[at] = sql_int(rows, 0);
        if (pool_spec_of(sql, member->pool_ids[at], member->id, &request->pools[at], arena, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct disk_survey *survey = ud;
    struct phased_row pool;
    if (survey->pool != NULL && phased_load(sql, &pool_kind, survey->pool, &pool, survey->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows =
        sql_query(sql, "SELECT id, name FROM nodes WHERE state <> ?1 AND (?2 = 0 OR id = ?2) ORDER BY name", "ii",
                  (int64_t)MEMBER_PENDING, (int64_t)survey->member);
    survey->count = 0;
    while (sql_next(rows)) {
        struct member_disks member = {.id = (uint64_t)sql_int(rows, 0),
                                      .name = arena_strdup(survey->arena, sql_text(rows, 1)),
                                      .request = COVEY__INTERNAL__V1__INSPECT_DISKS_REQUEST__INIT};
        member.request.state_directory = survey->pool == NULL;
        member.request.fresh = survey->fresh;
        if (read_pools(sql, survey, &member, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        member.report_count = member.request.n_pools + (member.request.state_directory ? 1 : 0);
        if (member.report_count > 0) {
            survey->members = arena_grow(survey->arena, survey->members, survey->count, sizeof member);
            survey->members[survey->count++] = member;
        }
    }
    return sql_done(rows, err);
}

static void fill_unknown(struct member_disks *member, struct arena *arena)
{
    Covey__Internal__V1__DiskReport *report = arena_alloc(arena, sizeof *report);
    covey__internal__v1__disk_report__init(report);
    report->incomplete = true;
    report->health = arena_alloc(arena, sizeof *report->health);
    covey__v1__storage_health__init(report->health);
    report->health->state = "unknown";
    report->health->error = arena_strdup(arena, member->failure.text);
    member->reports = arena_alloc(arena, member->report_count * sizeof(void *));
    for (size_t i = 0; i < member->report_count; i++) {
        member->reports[i] = report;
    }
}

/* Returns the advice of another layer about the same disk, or NULL. */
static const char *find_advice(const Covey__V1__StorageHealth *health, const Covey__V1__StorageDevice *device)
{
    for (size_t i = 0; i < health->n_devices; i++) {
        const Covey__V1__StorageDevice *other = health->devices[i];
        const bool is_same = str_empty(device->serial) ? !str_empty(device->path) && str_eq(other->path, device->path)
                                                       : str_eq(other->serial, device->serial);
        if (is_same && !str_empty(other->fix)) {
            return other->fix;
        }
    }
    return NULL;
}

/* A host advises only where one of its layers can exchange the disk. */
static void add_missing_advice(struct member_disks *member, size_t index, struct arena *arena)
{
    const Covey__V1__StorageHealth *health = member->reports[index]->health;
    if (member->rescue == NULL) {
        const Advice *saving =
            daemon_clustered(the_daemon)
                ? advise(arena, "run %p, back up what remains", ACTION(arena, CLUSTER_EVACUATE, .member = member->name))
                : PLAIN_ADVICE("back up the instances and volumes");
        member->rescue = advise(arena,
                                "The disk has no mirror, so %p, and then copy the disk to a new one while the host is "
                                "off, for example with ddrescue.",
                                saving);
    }
    for (size_t i = 0; i < health->n_devices; i++) {
        Covey__V1__StorageDevice *device = health->devices[i];
        if (device_state_of_name(device->state) >= DEVICE_REBUILDING && str_empty(device->fix)) {
            const char *other = find_advice(health, device);
            const char *own =
                device_state_of_name(device->state) == DEVICE_MISSING ? RECONNECT_ADVICE : member->rescue->text;
            device->fix = (char *)(other != NULL ? other : own);
        }
    }
}

static void take_answer(struct member_disks *member, const Covey__Internal__V1__DiskReports *answer,
                        struct arena *arena)
{
    bool is_valid = answer != NULL && answer->n_reports == member->report_count;
    for (size_t i = 0; is_valid && i < member->report_count; i++) {
        is_valid = answer->reports[i]->health != NULL;
    }
    if (!is_valid) {
        if (member->failure.code == STATUS_OK) {
            error_set(&member->failure, STATUS_INTERNAL, "The member's answer is incomplete");
        }
        fill_unknown(member, arena);
        return;
    }
    member->reports = answer->reports;
    for (size_t i = 0; i < member->report_count; i++) {
        add_missing_advice(member, i, arena);
    }
}

int disk_survey_take(struct disk_survey *survey, struct error *err)
{
    struct arena *arena = survey->arena;
    if (daemon_read(the_daemon, survey->pool != NULL ? DB_LINEARIZABLE : DB_LOCAL, read_members, survey, NULL, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    struct disk_agent_inspect_disks_question *questions = arena_alloc(arena, (survey->count + 1) * sizeof *questions);
    for (size_t i = 0; i < survey->count; i++) {
        questions[i].member = survey->members[i].id;
        questions[i].request = &survey->members[i].request;
    }
    disk_agent_inspect_disks_each(to_agents(arena, CALL_MS), questions, survey->count);
    for (size_t i = 0; i < survey->count; i++) {
        survey->members[i].failure = questions[i].err;
        take_answer(&survey->members[i], questions[i].answer, arena);
    }
    return STATUS_OK;
}

int get_pool_health(struct rpc_call *call, const Covey__V1__GetStoragePoolHealthRequest *request,
                    Covey__V1__StoragePoolHealth **response, struct error *err, void *ud)
{
    struct disk_survey survey = {.arena = rpc_arena(call), .pool = request->name};
    if (target_resolve(the_daemon, request->target, &survey.member, err) != STATUS_OK ||
        disk_survey_take(&survey, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__StoragePoolHealth *out = arena_alloc(survey.arena, sizeof *out);
    covey__v1__storage_pool_health__init(out);
    out->members = arena_alloc(survey.arena, (survey.count + 1) * sizeof(void *));
    for (; out->n_members < survey.count; out->n_members++) {
        const struct member_disks *member = &survey.members[out->n_members];
        out->members[out->n_members] = member->reports[0]->health;
        out->members[out->n_members]->location = (char *)member->name;
    }
    *response = out;
    return STATUS_OK;
}
