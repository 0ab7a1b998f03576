/* See disk_faults.h. Every change of a condition is a write, so the texts have only the counters of SMART, which is
 * read rarely. */
#include "disk_faults.h"

#include "damage_owners.h"
#include "server/core/warnings/warnings.h"
#include "server/ha/incidents/incidents.h"
#include "server/model/advice.h"
#include "server/model/sql_values.h"
#include "server/model/storage/disk_states.h"
#include "server/services/volumes/replica_rows.h"

#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__StorageDevice StorageDevice;

struct fault {
    const char *key;
    const StorageDevice *device;            /* the entry with the worst state */
    const Covey__V1__StorageHealth *health; /* that has it */
    struct name_list details;
    Advice *advice;
    bool *affects; /* for each of the member's reports */
};

struct faults {
    struct fault *items;
    size_t count;
};

static void add_once(struct name_list *list, const char *text, struct arena *arena)
{
    for (size_t i = 0; i < list->count; i++) {
        if (strstr(list->items[i], text) != NULL) {
            return;
        }
    }
    list->items = arena_grow(arena, list->items, list->count, sizeof(void *));
    list->items[list->count++] = text;
}

static void add_name(struct name_list *list, const char *name, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof(void *));
    list->items[list->count++] = name;
}

static const char *join(const struct name_list *list, const char *separator, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < list->count; i++) {
        text = arena_printf(arena, "%s%s%s", text, i > 0 ? separator : "", list->items[i]);
    }
    return text;
}

/* ---- what is at risk ---- */

struct risks {
    struct name_list unprotected, replicated, volumes;
};

static const char *qualify(const char *project, const char *name, struct arena *arena)
{
    return str_eq(project, "default") ? arena_strdup(arena, name) : arena_printf(arena, "%s/%s", project, name);
}

static int read_instances(struct sql *sql, uint64_t member, int64_t pool, struct risks *risks, struct arena *arena,
                          struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql,
        "SELECT p.name, i.name, (SELECT group_concat(name, ', ') FROM (SELECT n.name FROM instances_replicas r"
        " JOIN nodes n ON n.id = r.node_id WHERE r.instance_id = i.id AND r.snapshot_id = 0 AND r.node_id <> ?1"
        " AND r.state <> ?3 ORDER BY n.name)) FROM instances i JOIN projects p ON p.id = i.project_id"
        " WHERE i.node_id = ?1 AND i.storage_pool_id = ?2 ORDER BY p.name, i.name",
        "iii", (int64_t)member, pool, (int64_t)REPLICA_DAMAGED);
    while (sql_next(rows)) {
        const char *name = qualify(sql_text(rows, 0), sql_text(rows, 1), arena);
        if (sql_null(rows, 2)) {
            add_name(&risks->unprotected, name, arena);
        } else {
            add_name(&risks->replicated, arena_printf(arena, "%s (on %s)", name, sql_text(rows, 2)), arena);
        }
    }
    return sql_done(rows, err);
}

static int read_volumes(struct sql *sql, uint64_t member, int64_t pool, struct risks *risks, struct arena *arena,
                        struct error *err)
{
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT p.name, v.name FROM storage_volumes v JOIN projects p"
                                      " ON p.id = v.project_id WHERE v.node_id = ?1 AND v.storage_pool_id = ?2"
                                      " AND v.type = " SQL_VOLUME_CUSTOM " ORDER BY p.name, v.name",
                                      "ii", (int64_t)member, pool);
    while (sql_next(rows)) {
        add_name(&risks->volumes, qualify(sql_text(rows, 0), sql_text(rows, 1), arena), arena);
    }
    return sql_done(rows, err);
}

/* `affects` has one element for each report. */
static int read_risks(struct sql *sql, const struct member_disks *member, const bool *affects, struct risks *out,
                      struct arena *arena, struct error *err)
{
    *out = (struct risks){0};
    for (size_t i = 0; i < member->request.n_pools; i++) {
        if (affects[i] && (read_instances(sql, member->id, member->pool_ids[i], out, arena, err) != STATUS_OK ||
                           read_volumes(sql, member->id, member->pool_ids[i], out, arena, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Each sentence begins with a space. */
static const char *describe_risks(const struct risks *risks, struct arena *arena)
{
    const struct {
        const char *heading;
        const struct name_list *names;
    } groups[] = {{"Instances at risk without a replica", &risks->unprotected},
                  {"Instances at risk with replicas", &risks->replicated},
                  {"Custom volumes at risk", &risks->volumes}};
    const char *text = "";
    for (size_t i = 0; i < countof(groups); i++) {
        if (groups[i].names->count > 0) {
            text = arena_printf(arena, "%s %s: %s.", text, groups[i].heading, name_list_join(groups[i].names, arena));
        }
    }
    return text;
}

/* ---- disks ---- */

static const char *key_of(const StorageDevice *device, struct arena *arena)
{
    if (!str_empty(device->serial)) {
        return arena_printf(arena, "%s %s", device->model, device->serial);
    }
    if (!str_empty(device->disk)) {
        return device->disk;
    }
    return arena_printf(arena, "%s %s", device->group, str_empty(device->path) ? device->detail : device->path);
}

static void add_fault(struct faults *faults, const struct member_disks *member, size_t report,
                      const StorageDevice *device, struct arena *arena)
{
    const char *key = key_of(device, arena);
    size_t at = 0;
    while (at < faults->count && !str_eq(faults->items[at].key, key)) {
        at++;
    }
    if (at == faults->count) {
        faults->items = arena_grow(arena, faults->items, faults->count++, sizeof *faults->items);
        faults->items[at] =
            (struct fault){.key = key, .affects = arena_alloc(arena, member->report_count * sizeof(bool))};
    }
    struct fault *fault = &faults->items[at];
    if (fault->device == NULL || device_state_of_name(device->state) > device_state_of_name(fault->device->state)) {
        fault->device = device;
        fault->health = member->reports[report]->health;
    }
    fault->affects[report] = true;
    add_once(&fault->details, device->detail, arena);
    const bool needs_rescue = member->rescue != NULL && device->fix == member->rescue->text;
    fault->advice =
        advice_join(fault->advice, " ", needs_rescue ? member->rescue : advise(arena, "%s", device->fix), arena);
}

static const char *name_device(const StorageDevice *device, struct arena *arena)
{
    const bool is_missing = device_state_of_name(device->state) == DEVICE_MISSING;
    const char *path = is_missing ? arena_printf(arena, "formerly %s", device->path) : device->path;
    if (!str_empty(device->serial)) {
        return arena_printf(arena, "The disk with the serial number %s (%s%s%s)", device->serial, device->model,
                            str_empty(device->model) ? "" : ", ", str_empty(device->disk) ? path : device->disk);
    }
    if (str_empty(device->path)) {
        return "A disk";
    }
    if (str_eq(device->path, device->group)) {
        return arena_printf(arena, "The file system %s", device->path);
    }
    return is_missing ? arena_printf(arena, "A disk (%s)", path) : arena_printf(arena, "The device %s", path);
}

/* A disk that covey has never seen can still be found by exclusion. */
static const char *name_survivors(const struct fault *fault, struct arena *arena)
{
    struct name_list serials = {0};
    if (!str_empty(fault->device->serial) || device_state_of_name(fault->device->state) != DEVICE_MISSING) {
        return "";
    }
    for (size_t i = 0; i < fault->health->n_devices; i++) {
        const StorageDevice *other = fault->health->devices[i];
        if (str_eq(other->group, fault->device->group) && !str_empty(other->serial) &&
            device_state_of_name(other->state) != DEVICE_MISSING) {
            add_name(&serials, other->serial, arena);
        }
    }
    return serials.count == 0
               ? ""
               : arena_printf(arena, " Serial numbers of the remaining disks: %s.", name_list_join(&serials, arena));
}

static Advice *advise_on(const struct member_disks *member, Advice *advice, struct arena *arena)
{
    return daemon_clustered(the_daemon) ? advise(arena, "On %s: %p", member->name, advice) : advice;
}

/* The condition's object is the oldest pool on the disk, so that one disk is one incident. */
static int report_fault(struct sql *sql, const struct member_disks *member, const struct fault *fault,
                        struct findings *findings, struct error *err)
{
    struct arena *arena = findings->arena;
    struct condition condition = {.kind = WARNING_DISK_FAULT,
                                  .object = CONDITION_HOST,
                                  .part = fault->key,
                                  .member = member->id,
                                  .advice = advise_on(member, fault->advice, arena),
                                  .escalation = device_state_of_name(fault->device->state) >= DEVICE_FAILED};
    struct name_list users = {0};
    struct risks risks;
    if (read_risks(sql, member, fault->affects, &risks, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < member->report_count; i++) {
        const char *pool = i < member->request.n_pools ? member->request.pools[i]->name : NULL;
        if (fault->affects[i] && pool != NULL && condition.name == NULL) {
            condition.object = CONDITION_POOL;
            condition.name = pool;
        }
        if (fault->affects[i]) {
            add_name(&users, pool != NULL ? arena_printf(arena, "the storage pool %s", pool) : "the state directory",
                     arena);
        }
    }
    condition.cause = arena_printf(arena, "%s %s.%s This affects %s.%s", name_device(fault->device, arena),
                                   join(&fault->details, ", and ", arena), name_survivors(fault, arena),
                                   name_list_join(&users, arena), describe_risks(&risks, arena));
    findings_add(findings, condition);
    return STATUS_OK;
}

/* ---- lost data ---- */

static Advice *advise_recovery(const struct risks *risks, const struct damage_owners *owners, struct arena *arena)
{
    if (!str_empty(owners->cause) && !owners->has_originals) {
        return last_resort(arena, "%p", owners->deletions);
    }
    const Advice *by_replica =
        advise(arena, "To continue a damaged instance from its replica, run %p and %p; then set the schedule again.",
               ACTION(arena, CONFIG_SET, .instance = READER_CHOOSES, .config = {{"replica.schedule", "@never"}}),
               ACTION(arena, REPLICA_PROMOTE, .instance = READER_CHOOSES));
    const Advice *by_backup = last_resort(
        arena, "Bring damaged instances and volumes back with %p, or delete them. Their present data is then gone. %p",
        ACTION(arena, BACKUP_RESTORE, .backup_target = READER_CHOOSES, .instance = READER_CHOOSES, .flags = "in-place"),
        owners->deletions);
    return advise(arena, "%p %p", risks->replicated.count > 0 ? by_replica : NULL, by_backup);
}

static int report_damage(struct sql *sql, const struct member_disks *member, size_t index, struct findings *findings,
                         struct error *err)
{
    struct arena *arena = findings->arena;
    const Covey__V1__StorageHealth *health = member->reports[index]->health;
    struct condition condition = {.kind = WARNING_POOL_DAMAGED, .member = member->id};
    bool *affects = arena_alloc(arena, member->report_count * sizeof(bool));
    struct risks risks;
    affects[index] = true;
    if (read_risks(sql, member, affects, &risks, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    condition.advice = advise_on(member, advise(arena, "%s", health->damage_fix), arena);
    if (index < member->request.n_pools) {
        struct damage_owners owners;
        if (damage_owners_find(sql, member, index, &owners, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        condition.object = CONDITION_POOL;
        condition.name = member->request.pools[index]->name;
        condition.cause = arena_printf(arena, "The storage pool %s has lost data. %s%s", condition.name, health->damage,
                                       str_empty(owners.cause) ? describe_risks(&risks, arena) : owners.cause);
        condition.advice = advise(arena, "%p %p", condition.advice, advise_recovery(&risks, &owners, arena));
    } else {
        condition.cause = arena_printf(arena, "The disks of the state directory have lost data. %s", health->damage);
    }
    findings_add(findings, condition);
    return STATUS_OK;
}

/* ---- checks without a result ---- */

static bool is_unknown(const struct member_disks *member, const char *pool)
{
    for (size_t i = 0; i < member->request.n_pools; i++) {
        if (str_eq(member->request.pools[i]->name, pool)) {
            return member->reports[i]->incomplete;
        }
    }
    return str_empty(pool) && member->reports[member->request.n_pools]->incomplete;
}

static bool was_found(const struct findings *findings, const struct condition *condition)
{
    for (size_t i = 0; i < findings->count; i++) {
        const struct condition *other = &findings->list[i];
        if (other->kind == condition->kind && other->member == condition->member &&
            str_eq(other->part, condition->part) &&
            (condition->kind == WARNING_DISK_FAULT || str_eq(other->name, condition->name))) {
            return true;
        }
    }
    return false;
}

/* A fault does not end because its member or its disk is silent. The warnings also carry it to the next leader. */
static int keep_unknown(struct sql *sql, const struct member_disks *member, struct findings *findings,
                        struct error *err)
{
    struct arena *arena = findings->arena;
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT type_code, entity, part, last_message, advice, escalation FROM warnings"
                                      " WHERE type_code IN (?1, ?2) AND node_id = ?3 AND status <> ?4",
                                      "iiii", (int64_t)WARNING_DISK_FAULT, (int64_t)WARNING_POOL_DAMAGED,
                                      (int64_t)member->id, (int64_t)WARNING_RESOLVED);
    while (sql_next(rows)) {
        const char *pool = arena_strdup(arena, condition_object_name(sql_text(rows, 1), arena));
        const struct condition condition = {.kind = (enum warning_kind)sql_int(rows, 0),
                                            .object = str_empty(pool) ? CONDITION_HOST : CONDITION_POOL,
                                            .name = pool,
                                            .part = arena_strdup(arena, sql_text(rows, 2)),
                                            .member = member->id,
                                            .cause = arena_strdup(arena, sql_text(rows, 3)),
                                            .advice = warning_column_advice(rows, 4, arena),
                                            .escalation = (int)sql_int(rows, 5)};
        if (is_unknown(member, pool) && !was_found(findings, &condition)) {
            findings_add(findings, condition);
        }
    }
    return sql_done(rows, err);
}

/* The state directory's damage needs no condition of its own if a pool has the same. */
static bool has_own_damage(const struct member_disks *member, size_t index)
{
    const char *damage = member->reports[index]->health->damage;
    for (size_t i = 0; index == member->request.n_pools && i < index; i++) {
        if (strstr(member->reports[i]->health->damage, damage) != NULL) {
            return false;
        }
    }
    return !str_empty(damage);
}

int disk_faults_find(struct sql *sql, const struct member_disks *member, struct findings *findings, struct error *err)
{
    struct faults faults = {0};
    bool is_incomplete = false;
    covey_assert(member->request.state_directory);
    for (size_t i = 0; i < member->report_count; i++) {
        const Covey__V1__StorageHealth *health = member->reports[i]->health;
        is_incomplete = is_incomplete || member->reports[i]->incomplete;
        for (size_t k = 0; k < health->n_devices; k++) {
            if (device_state_of_name(health->devices[k]->state) >= DEVICE_REBUILDING) {
                add_fault(&faults, member, i, health->devices[k], findings->arena);
            }
        }
        if (has_own_damage(member, i) && report_damage(sql, member, i, findings, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < faults.count; i++) {
        if (report_fault(sql, member, &faults.items[i], findings, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return is_incomplete ? keep_unknown(sql, member, findings, err) : STATUS_OK;
}
