/* See list.h. */
#include "list.h"

#include "lost_advice.h"
#include "proto/core/text_line.h"
#include "server/core/base/etag.h"
#include "server/core/base/keys.h"
#include "server/core/base/quota.h"
#include "server/core/base/timestamp.h"
#include "server/model/instances/instance_type.h"
#include "server/model/sql_values.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static const char *const statuses[] = {
    [WARNING_NEW] = "new", [WARNING_ACKNOWLEDGED] = "acknowledged", [WARNING_RESOLVED] = "resolved"};

const char *warning_status_name(enum warning_status status)
{
    return status >= WARNING_NEW && status <= WARNING_RESOLVED ? statuses[status] : "";
}

int warning_status_parse(const char *text, enum warning_status *out)
{
    for (enum warning_status status = WARNING_NEW; status <= WARNING_RESOLVED; status++) {
        if (str_eq(statuses[status], text)) {
            *out = status;
            return 0;
        }
    }
    return -1;
}

enum column {
    UUID,
    STATUS,
    KIND,
    COUNT,
    FIRST_SEEN,
    LAST_SEEN,
    MESSAGE,
    LOCATION,
    PROJECT,
    URL,
    ONLINE,
    HAS_INSTANCES,
    MEMBER,
    HOLDER,
    FIX,
    PART,
    HEALED,
    ESCALATION,
    RETURNED,
    LOST_COPY,
    CULPRIT,
    ADVICE,
    PEERS
};

#define SELECT_WARNINGS                                                                                                \
    "SELECT uuid, status, type_code, count, first_seen_date, last_seen_date, last_message, n.name, p.name,"            \
    " CASE entity_type WHEN 'cluster-member'"                                                                          \
    " THEN (SELECT '/1.0/cluster/members/' || name FROM nodes WHERE id = CAST(entity AS INTEGER)) ELSE entity END,"    \
    " n.online, CASE type_code WHEN ?3 THEN EXISTS (SELECT 1 FROM instances WHERE node_id = n.id) END, "               \
    "n.id, holder, fix, part, n.state = " SQL_MEMBER_EVACUATED " AND n.id IN (SELECT node_id FROM nodes_healed),"      \
    " escalation, w.returned_date, (SELECT i.name FROM instances i WHERE i.id ="                                       \
    " (SELECT max(l.instance_id) FROM warnings_lost_copies l WHERE l.warning_id = w.id)), culprit,"                    \
    " advice, peers"                                                                                                   \
    " FROM warnings w LEFT JOIN nodes n ON n.id = w.node_id LEFT JOIN projects p ON p.id = w.project_id"               \
    " WHERE (?1 IS NULL OR uuid = ?1) AND (?2 IS NULL OR p.name = ?2)"

static bool affects_instances(struct sql_stmt *row)
{
    return sql_int(row, KIND) == WARNING_OFFLINE_MEMBER &&
           (sql_int(row, HEALED) != 0 || sql_int(row, HAS_INSTANCES) != 0);
}

/* The warning is written once, but its consequences change while the member is away. */
static void describe_offline_member(struct sql_stmt *row, Covey__V1__Warning *out, Advice **advice, struct arena *arena)
{
    if (affects_instances(row)) {
        out->severity = (char *)warning_severity_name(WARNING_HIGH);
    }
    if (sql_int(row, HEALED) != 0) {
        out->last_message = arena_printf(arena, "%s; healing has marked the member as evacuated", out->last_message);
        out->description = out->last_message;
        const Advice *restore =
            config_int("cluster.healing_restore_delay") > 0
                ? PLAIN_ADVICE("; covey then restores it automatically")
                : advise(arena, ", and run %p", ACTION(arena, CLUSTER_RESTORE, .member = out->location));
        *advice = advise(arena, "Bring the host back%p. %p", restore, advice_last_part(*advice, arena));
    }
}

enum { VOLUMES_ADVISED_MAX = 4 }; /* keeps the advice readable; the warning's message names all */

/* A volume that a failover has left with a warning's instance.  */
struct left_volume {
    const char *warning, *pool, *name, *project;
    bool has_files;
};
/* No index finds those of one warning, so a list of warnings reads them once, and only if it needs them. */
struct left_volumes {
    struct left_volume *items;
    size_t count;
    bool is_read;
};

static int read_left_volumes(struct sql *sql, struct left_volumes *out, struct arena *arena, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT w.uuid, o.name, v.name, p.name, v.content_type = 0 FROM storage_volumes_config c"
        " JOIN storage_volumes v ON v.id = c.storage_volume_id JOIN storage_pools o ON o.id = v.storage_pool_id"
        " JOIN projects p ON p.id = v.project_id JOIN (SELECT warning_id, max(instance_id) AS instance_id"
        " FROM warnings_lost_copies GROUP BY warning_id) l ON l.instance_id = CAST(c.value AS INTEGER)"
        " JOIN warnings w ON w.id = l.warning_id WHERE c.key = ?1 ORDER BY v.name, o.name",
        "s", QUOTA_LEFT);
    out->is_read = true;
    while (sql_next(row)) {
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = (struct left_volume){.warning = arena_strdup(arena, sql_text(row, 0)),
                                                        .pool = arena_strdup(arena, sql_text(row, 1)),
                                                        .name = arena_strdup(arena, sql_text(row, 2)),
                                                        .project = arena_strdup(arena, sql_text(row, 3)),
                                                        .has_files = sql_int(row, 4) != 0};
    }
    return sql_done(row, err);
}

/* Returns a continuation of the sentence that advises the deletion of the instance. */
static Advice *advise_deletions(const struct left_volumes *left, const char *warning, struct arena *arena)
{
    Advice *text = NULL;
    size_t advised = 0;
    for (size_t i = 0; i < left->count; i++) {
        const struct left_volume *one = &left->items[i];
        if (!str_eq(one->warning, warning)) {
            continue;
        }
        if (advised == VOLUMES_ADVISED_MAX) {
            return advise(arena, "%p, and likewise for its other volumes", text);
        }
        text = advise(arena, "%p%s %p", text, advised == 0 ? ", and then" : " and",
                      ACTION(arena, VOLUME_DELETE, .project = one->project, .pool = one->pool, .volume = one->name));
        advised++;
    }
    return text;
}

static int advise_older_disk(struct sql *sql, const char *project, const char *name, struct arena *arena,
                             Advice **advice, struct error *err)
{
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT n.name FROM instances_lost_places l JOIN instances i ON i.id = l.lost_id"
                                     " JOIN nodes n ON n.id = i.node_id WHERE l.is_older AND i.name = ?2"
                                     " AND i.project_id = (SELECT id FROM projects WHERE name = ?1)",
                                     "ss", project, name);
    if (sql_next(row)) {
        *advice = advise(arena,
                         "A disk of %s has gone back to an older state or has lost files, so %s or one of its "
                         "volumes lacks writes that it had. Look for them on a newer disk or in a backup.",
                         sql_text(row, 0), name);
    }
    return sql_done(row, err);
}

/* Sets *advice if the pool of a `-lost` instance, or of this volume of it, cannot supply its files. */
static int advise_lost_pool(struct sql *sql, const char *project, const char *name, const struct left_volume *volume,
                            struct arena *arena, Advice **advice, struct error *err)
{
    const char *copy = volume != NULL ? arena_printf(arena, "volume %s", volume->name) : name;
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT o.name, n.name, w.entity, w.type_code FROM instances i JOIN storage_pools o"
                  " ON CASE ?6 WHEN '' THEN o.id = i.storage_pool_id ELSE o.name = ?6 END"
                  " JOIN nodes n ON n.id = i.node_id JOIN warnings w ON w.node_id = n.id"
                  " WHERE i.project_id = (SELECT id FROM projects WHERE name = ?1) AND i.name = ?2"
                  " AND ((w.type_code = ?3 AND w.last_seen_date > max(i.creation_date, coalesce(i.last_use_date, 0)))"
                  " OR (w.type_code IN (?4, ?7) AND w.status <> ?5)) ORDER BY w.type_code = ?3, w.type_code = ?4",
                  "ssiiisi", project, name, (int64_t)WARNING_DISK_LOST, (int64_t)WARNING_POOL_UNAVAILABLE,
                  (int64_t)WARNING_RESOLVED, volume != NULL ? volume->pool : "", (int64_t)WARNING_POOL_UNWRITABLE);
    *advice = NULL;
    while (sql_next(row)) {
        const struct condition pool = {.object = CONDITION_POOL, .name = sql_text(row, 0)};
        const char *member = sql_text(row, 1);
        if (!str_eq(condition_url(&pool, arena), sql_text(row, 2))) {
            continue;
        }
        if (sql_int(row, 3) == WARNING_POOL_UNAVAILABLE) {
            *advice =
                advise(arena, "The pool %s on %s is unavailable. If its disk comes back, copy what you need from %s.",
                       pool.name, member, copy);
        } else if (sql_int(row, 3) == WARNING_POOL_UNWRITABLE) {
            *advice = advise(arena,
                             "The pool %s on %s takes no writes. Copy what you need from %s; if that fails or "
                             "hangs, repair the pool first.",
                             pool.name, member, copy);
        } else {
            *advice = advise(arena,
                             "The pool %s on %s was created again after %s last started, so the data of %s "
                             "is probably lost. Check that with %p.",
                             pool.name, member, name, volume != NULL ? copy : "that copy",
                             ACTION(arena, STORAGE_INFO, .pool = pool.name, .member = member));
        }
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return *advice == NULL && volume == NULL ? advise_older_disk(sql, project, name, arena, advice, err) : STATUS_OK;
}

int warnings_advise_lost_disk(struct sql *sql, const char *project, const char *name, struct arena *arena,
                              Advice **advice, struct error *err)
{
    return advise_lost_pool(sql, project, name, NULL, arena, advice, err);
}

struct pull_advice {
    Advice *commands; /* for the copies in pools that work */
    Advice *details;  /* sentences about those commands and about the other copies */
};

static int add_root_pull(struct sql *sql, const char *project, const char *copy, struct pull_advice *out,
                         struct arena *arena, struct error *err)
{
    int64_t type = INSTANCE_TYPE_CONTAINER;
    if (sql_get_int(sql, &type, err,
                    "SELECT max(type) FROM instances WHERE project_id = (SELECT id FROM projects WHERE name = ?1)"
                    " AND name = ?2",
                    "ss", project, copy) != STATUS_OK) {
        return (int)err->code;
    }
    const struct lost_advice advice = lost_advice_for_instance(project, copy, type == INSTANCE_TYPE_MACHINE, arena);
    out->commands = advice_join(out->commands, " or ", advice.command, arena);
    out->details = advise(arena, "%p %p", out->details, advice.details);
    return STATUS_OK;
}

/* `volume` is NULL for the root. */
static int add_pull(struct sql *sql, const char *project, const char *copy, const struct left_volume *volume,
                    struct pull_advice *out, struct arena *arena, struct error *err)
{
    Advice *fault = NULL;
    if (advise_lost_pool(sql, project, copy, volume, arena, &fault, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (fault != NULL) {
        out->details = advise(arena, "%p %p", out->details, fault);
    } else if (volume == NULL) {
        return add_root_pull(sql, project, copy, out, arena, err);
    } else {
        out->commands = advice_join(
            out->commands, " or ",
            lost_advice_for_volume(volume->project, volume->pool, volume->name, volume->has_files, arena), arena);
    }
    return STATUS_OK;
}

/* The advice after a failover whose missing writes are still in an instance on the former member. */
static int advise_recovery(struct sql *sql, struct sql_stmt *row, struct left_volumes *left,
                           const Covey__V1__Warning *warning, Advice **advice, struct arena *arena, struct error *err)
{
    const char *copy = sql_text(row, LOST_COPY);
    struct pull_advice pull = {};
    if ((!left->is_read && read_left_volumes(sql, left, arena, err) != STATUS_OK) ||
        add_pull(sql, warning->project, copy, NULL, &pull, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0, advised = 0; i < left->count && advised < VOLUMES_ADVISED_MAX; i++) {
        if (!str_eq(left->items[i].warning, warning->uuid)) {
            continue;
        }
        if (add_pull(sql, warning->project, copy, &left->items[i], &pull, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        advised++;
    }
    const char *opening =
        sql_int(row, ONLINE) != 0 ? "Run" : arena_printf(arena, "When %s is back, run", warning->location);
    const Advice *recovery =
        pull.commands != NULL ? advise(arena, "%s %p to copy what you need.", opening, pull.commands) : NULL;
    const Advice *closing = sql_int(row, STATUS) != WARNING_ACKNOWLEDGED
                                ? advise(arena, "To keep %s and silence this report, run %p.", copy,
                                         ACTION(arena, ACKNOWLEDGE, .name = warning->uuid))
                                : NULL;
    const Advice *deletion = last_resort(arena,
                                         "When you need nothing more from %s, run %p%p. That deletes the writes that "
                                         "you have not copied, and the snapshots taken since the last replica update.",
                                         copy, ACTION(arena, DELETE, .project = warning->project, .instance = copy),
                                         advise_deletions(left, warning->uuid, arena));
    *advice = advise(arena, "%p %p %p %p", recovery, pull.details, closing, deletion);
    return STATUS_OK;
}

static bool is_current(struct sql_stmt *row)
{
    const struct condition_kind *kind = condition_kind((enum warning_kind)sql_int(row, KIND));
    const int64_t status = sql_int(row, STATUS);
    return kind != NULL && status != WARNING_RESOLVED && !(kind->event && status == WARNING_ACKNOWLEDGED);
}

static bool is_stored_condition(struct sql_stmt *row, const struct warning_query *query)
{
    const int64_t holder = sql_int(row, HOLDER), kind = sql_int(row, KIND);
    if (!is_current(row)) {
        return false;
    }
    if (holder == HOLDER_LEADER) {
        return (query->inherited_kinds[kind / 64] >> (kind % 64) & 1) != 0;
    }
    return holder == HOLDER_DATABASE || sql_int(row, ONLINE) == 0;
}

static struct warning_identity read_identity(struct sql_stmt *row, struct arena *arena)
{
    const enum warning_kind number = (enum warning_kind)sql_int(row, KIND);
    struct warning_identity identity = {.kind = number,
                                        .severity = condition_severity(number, (int)sql_int(row, ESCALATION)),
                                        .member = (uint64_t)sql_int(row, MEMBER),
                                        .current = is_current(row),
                                        .changed_ns = sql_int(row, LAST_SEEN),
                                        .began_ns = sql_int(row, sql_int(row, RETURNED) != 0 ? RETURNED : FIRST_SEEN),
                                        .escalation = (int)sql_int(row, ESCALATION),
                                        .part = arena_strdup(arena, sql_text(row, PART)),
                                        .peers = arena_strdup(arena, sql_text(row, PEERS)),
                                        .culprit = arena_strdup(arena, sql_text(row, CULPRIT))};
    if (affects_instances(row)) {
        identity.severity = WARNING_HIGH;
    }
    identity.key = sql_int(row, HOLDER) == HOLDER_DATABASE
                       ? arena_strdup(arena, sql_text(row, UUID))
                       : arena_printf(arena, "%d %d %" PRIu64 " %s %s", (int)number, (int)sql_int(row, HOLDER),
                                      identity.member, sql_text(row, URL), sql_text(row, PART));
    return identity;
}

/* Earlier releases have stored only a text. Nothing reports an event again, so it gets the actions of its kind. */
static Advice *read_advice(struct sql_stmt *row, const Covey__V1__Warning *warning, struct arena *arena)
{
    const enum warning_kind number = (enum warning_kind)sql_int(row, KIND);
    Advice *own = warning_column_advice(row, ADVICE, arena);
    if (own != NULL) {
        return own;
    }
    Advice *usual = condition_default_advice(number, warning->entity_url, warning->location, warning->uuid, arena);
    if (str_empty(sql_text(row, FIX))) {
        return usual;
    }
    own = advise(arena, "%s", sql_text(row, FIX));
    if (condition_kind(number) != NULL && condition_kind(number)->event) {
        own->actions = usual->actions;
        own->n_actions = usual->n_actions;
    }
    return own;
}

/* Sets *advice only with `details`. */
static Covey__V1__Warning *read_warning(struct sql_stmt *row, bool details, Advice **advice, struct arena *arena)
{
    static const struct condition_kind unknown = {.check = "", .name = ""}; /* a newer version has stored it */
    const enum warning_kind number = (enum warning_kind)sql_int(row, KIND);
    const struct condition_kind *kind = condition_kind(number) != NULL ? condition_kind(number) : &unknown;
    Covey__V1__Warning *out = arena_alloc(arena, sizeof *out);
    covey__v1__warning__init(out);
    out->uuid = arena_strdup(arena, sql_text(row, UUID));
    out->status = (char *)warning_status_name((enum warning_status)sql_int(row, STATUS));
    out->type = (char *)kind->name;
    out->check = (char *)kind->check;
    out->severity = (char *)warning_severity_name(condition_severity(number, (int)sql_int(row, ESCALATION)));
    out->count = sql_int(row, COUNT);
    out->first_seen_at = timestamp_make(sql_int(row, FIRST_SEEN), arena);
    out->last_seen_at = timestamp_make(sql_int(row, LAST_SEEN), arena);
    out->last_message = text_one_line(sql_text(row, MESSAGE), arena);
    out->location = arena_strdup(arena, sql_text(row, LOCATION));
    out->project = arena_strdup(arena, sql_text(row, PROJECT));
    out->entity_url = arena_strdup(arena, sql_text(row, URL));
    out->description = text_one_line(condition_describe(number, out->entity_url, out->last_message, arena), arena);
    *advice = details ? read_advice(row, out, arena) : NULL;
    if (number == WARNING_OFFLINE_MEMBER && sql_int(row, STATUS) != WARNING_RESOLVED) {
        describe_offline_member(row, out, advice, arena);
    }
    if (!details) {
        out->check = out->description = (char *)"";
    }
    out->etag = etag_make(arena, &out->base, "status");
    return out;
}

Covey__V1__Problem *warning_as_problem(const Covey__V1__Warning *warning, const struct warning_identity *identity,
                                       struct arena *arena)
{
    Covey__V1__Problem *problem = arena_alloc(arena, sizeof *problem);
    covey__v1__problem__init(problem);
    problem->check = warning->check;
    problem->severity = warning->severity;
    problem->escalation = identity->escalation;
    problem->cause_url = (char *)identity->culprit;
    problem->location = warning->location;
    problem->entity_url = warning->entity_url;
    problem->description = warning->description;
    problem->fix = warning->fix;
    problem->advice = identity->advice;
    problem->peers = (char *)identity->peers;
    return problem;
}

static void add_advice(Covey__V1__Warning *warning, const Advice *advice, struct arena *arena)
{
    const Advice *harmless = advice_first_part(advice, arena);
    warning->manual = (char *)condition_manual(condition_kind_of_check(warning->check), arena);
    warning->fix = advice_text(advice, arena);
    warning->actions = harmless->actions;
    warning->n_actions = harmless->n_actions;
}

int warnings_read(struct sql *sql, void *ud, struct error *err)
{
    struct warning_query *query = ud;
    const char *order = list_window_is_page(query->window) ? "uuid >= ?4 ORDER BY uuid" : "?4 = '' ORDER BY w.id";
    struct sql_stmt *row =
        sql_query(sql, arena_printf(query->arena, "%s AND %s", SELECT_WARNINGS, order), "ssis", query->uuid,
                  query->project, (int64_t)WARNING_OFFLINE_MEMBER, list_window_from(query->window, LIST_START));
    struct left_volumes left = {0};
    query->count = 0;
    while (sql_next(row) && list_window_take(query->window, LIST_KEY(sql_text(row, UUID)))) {
        if (!query->only_stored_conditions || is_stored_condition(row, query)) {
            Advice *advice = NULL;
            Covey__V1__Warning *warning = read_warning(row, query->details, &advice, query->arena);
            if (query->details && !str_empty(sql_text(row, LOST_COPY)) &&
                advise_recovery(sql, row, &left, warning, &advice, query->arena, err) != STATUS_OK) {
                sql_done(row, ERROR_IGNORED);
                return (int)err->code;
            }
            if (query->details) {
                add_advice(warning, advice, query->arena);
            }
            if (query->with_identities) {
                query->identities =
                    arena_grow(query->arena, query->identities, query->count, sizeof *query->identities);
                query->identities[query->count] = read_identity(row, query->arena);
                query->identities[query->count].advice = advice;
            }
            query->list = arena_grow(query->arena, query->list, query->count, sizeof(void *));
            query->list[query->count++] = warning;
        }
    }
    return sql_done(row, err);
}
