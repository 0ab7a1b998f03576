/* Builds the list of instances with boot.without_quorum from the database. */
#include "private.h"

#include "server/cluster/failover_mark.h"
#include "server/core/base/quota.h"
#include "server/services/instances/apply/start.h"
#include "server/services/instances/policy/start_protection.h"
#include <string.h>

BootEntry boot__identify(const struct instance *instance)
{
    BootEntry entry = COVEY__INTERNAL__V1__BOOT_ENTRY__INIT;
    entry.project = (char *)instance->project;
    entry.name = (char *)instance->name;
    entry.uuid = (char *)instance_uuid(instance);
    entry.volume = str_empty(instance->volume) ? entry.uuid : (char *)instance->volume;
    entry.member = instance->member;
    return entry;
}

bool boot__is_same(const BootEntry *a, const BootEntry *b)
{
    return a->member == b->member && str_eq(a->volume, b->volume) && str_eq(a->uuid, b->uuid) &&
           str_eq(a->name, b->name) && str_eq(a->project, b->project);
}

BootEntry *boot__find(const BootList *list, const BootEntry *entry)
{
    for (size_t i = 0; i < list->n_entries; i++) {
        if (boot__is_same(list->entries[i], entry)) {
            return list->entries[i];
        }
    }
    return NULL;
}

void boot__append(BootList *list, const BootEntry *entry, struct arena *arena)
{
    list->entries = (BootEntry **)arena_grow(arena, (void *)list->entries, list->n_entries, sizeof(void *));
    list->entries[list->n_entries++] = arena_memdup(arena, entry, sizeof *entry);
}

ProtobufCBinaryData boot__pack(const BootList *list, struct arena *arena)
{
    uint8_t *data = arena_alloc(arena, protobuf_c_message_get_packed_size(&list->base) + 1);
    return (ProtobufCBinaryData){.len = protobuf_c_message_pack(&list->base, data), .data = data};
}

static const char *find_own_obstacle(const struct instance *instance)
{
    const struct settings *config = &instance->expanded.config;
    if (!power_should_run(instance->power.state) || instance->power.state == POWER_STARTING) {
        return "it was stopped";
    }
    if (start_protection_is_on(config)) {
        return "it has " START_PROTECTION_KEY;
    }
    return config_flag(config, "boot.autostart", true) == 0 ? "it has boot.autostart=false" : NULL;
}

/* A restore records a due start before it stops its instance. */
static int find_obstacle(struct sql *sql, const struct instance *instance, struct arena *arena, const char **obstacle,
                         struct error *err)
{
    bool moves = false, is_evacuated = false;
    int64_t restores = 0;
    if (without_quorum_find_conflict(sql, instance, arena, obstacle, err) != STATUS_OK ||
        without_quorum_find_move(sql, instance, &moves, err) != STATUS_OK ||
        member_in_maintenance(sql, instance->member, &is_evacuated, err) != STATUS_OK ||
        sql_get_int(sql, &restores, err,
                    "SELECT count(*) FROM instances_due_starts d JOIN operations o ON o.uuid = d.operation"
                    " WHERE d.instance_id = ?1 AND o.status < ?2 AND o.type IN (?3, ?4)",
                    "iiii", instance->id, (int64_t)OP_SUCCESS, (int64_t)KIND_SNAPSHOT_RESTORE,
                    (int64_t)KIND_BACKUP_RECOVER) != STATUS_OK) {
        return (int)err->code;
    }
    if (*obstacle != NULL) {
        return STATUS_OK;
    }
    if (moves) {
        *obstacle = "it was being moved";
    } else if (restores > 0) {
        *obstacle = "it was being restored";
    } else if (is_evacuated) {
        *obstacle = "an administrator has evacuated its member";
    } else {
        *obstacle = find_own_obstacle(instance);
    }
    return STATUS_OK;
}

static int64_t number_of(const struct instance *instance, const char *key)
{
    const char *value = settings_get(&instance->expanded.config, key);
    return value != NULL ? strtoll(value, NULL, 10) : 0;
}

/* The specification has the values that are in effect, so a change that cannot be applied keeps no router down. */
static int add_entry(struct sql *sql, const struct instance *instance, struct arena *arena, BootList *out,
                     struct error *err)
{
    BootEntry entry = boot__identify(instance);
    const char *obstacle = NULL;
    if (find_obstacle(sql, instance, arena, &obstacle, err) != STATUS_OK) {
        return (int)err->code;
    }
    entry.delay_s = number_of(instance, "boot.autostart.delay");
    if (obstacle != NULL) {
        entry.obstacle = (char *)obstacle;
    } else if (out->member == 0 || out->member == instance->member) {
        if (instance_agent_spec(sql, instance, arena, &entry.spec, err) != STATUS_OK ||
            start_keep_all(sql, instance, entry.spec, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        entry.spec->generation = 0;
    }
    boot__append(out, &entry, arena);
    return STATUS_OK;
}

static int by_priority(const void *a, const void *b)
{
    const struct instance *x = *(void *const *)a, *y = *(void *const *)b;
    const int64_t p = number_of(x, "boot.autostart.priority"), q = number_of(y, "boot.autostart.priority");
    if (p != q) {
        return p > q ? -1 : 1;
    }
    return str_eq(x->name, y->name) ? strcmp(x->project, y->project) : strcmp(x->name, y->name);
}

static int load_instances(struct sql *sql, struct arena *arena, struct instance ***out, size_t *count,
                          struct error *err)
{
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT instance_id FROM instances_config WHERE key = '" WITHOUT_QUORUM_KEY "' UNION"
                                   " SELECT u.instance_id FROM profiles_config c CROSS JOIN instances_profiles u"
                                   " ON u.profile_id = c.profile_id WHERE c.key = '" WITHOUT_QUORUM_KEY "'",
                                   "");
    while (sql_next(s)) {
        struct instance *one = NULL;
        if (instance_load_id(sql, sql_int(s, 0), arena, &one, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        const bool is_lost_copy = settings_get(&one->own.config, QUOTA_LEFT) != NULL;
        if (one->phase == PHASE_CREATED && without_quorum_is_on(one) && !is_lost_copy) {
            *out = (struct instance **)arena_grow(arena, (void *)*out, *count, sizeof(void *));
            (*out)[(*count)++] = one;
        }
    }
    return sql_done(s, err);
}

int boot__read_list(struct sql *sql, uint64_t member, struct arena *arena, BootList *out, struct instance ***instances,
                    struct error *err)
{
    size_t count = 0;
    covey__internal__v1__boot_list__init(out);
    out->member = member;
    *instances = NULL;
    if (load_instances(sql, arena, instances, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > 1) {
        qsort((void *)*instances, count, sizeof(void *), by_priority);
    }
    for (size_t i = 0; i < count; i++) {
        if (add_entry(sql, (*instances)[i], arena, out, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
