/* See option_checks.h. */
#include "option_checks.h"

#include "server/cluster/members.h"
#include "server/model/advice.h"
#include "server/services/instances/instance.h"

static bool has_read_only_root(const struct instance *instance)
{
    const struct device_settings *root = root_device(&instance->expanded.devices);
    const char *value = root != NULL ? settings_get(&root->options, "readonly") : NULL;
    bool is_set = false;
    return instance->type != INSTANCE_TYPE_MACHINE && value != NULL && parse_bool(value, &is_set) == 0 && is_set;
}

/* The kind's fix is for a running instance. */
static Advice *advise_if_stopped(const struct instance *instance, struct arena *arena)
{
    if (instance_status(the_daemon, instance->member, instance->project, instance->name, NULL) != CODE_STOPPED) {
        return NULL;
    }
    return advise(arena, "Unset the option if it is not wanted. Otherwise run %p.",
                  ACTION(arena, START, .project = instance->project, .instance = instance->name));
}

/* The query only narrows the search, because another root disk may override the one that it finds. */
int check_pending_options(struct sql *sql, struct findings *findings, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT id FROM instances i WHERE id IN ("
        " SELECT instance_id FROM instances_devices_config r JOIN instances_devices_config p USING (instance_device_id)"
        " JOIN instances_devices d ON d.id = instance_device_id"
        " WHERE r.key = 'readonly' AND p.key = 'path' AND p.value = '/' UNION"
        " SELECT instance_id FROM profiles_devices_config r JOIN profiles_devices_config p USING (profile_device_id)"
        " JOIN profiles_devices d ON d.id = profile_device_id JOIN instances_profiles USING (profile_id)"
        " WHERE r.key = 'readonly' AND p.key = 'path' AND p.value = '/')"
        " AND last_use_date > 0 AND phase = ?1 AND NOT EXISTS (SELECT 1 FROM instances_config"
        " WHERE instance_id = i.id AND key = 'volatile.last_state.readonly')",
        "i", (int64_t)PHASE_CREATED);
    while (sql_next(s)) {
        struct instance *instance = NULL;
        if (instance_load_id(sql, sql_int(s, 0), findings->arena, &instance, err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
        if (has_read_only_root(instance)) {
            findings_add(
                findings,
                (struct condition){
                    .kind = WARNING_PENDING_OPTION,
                    .object = CONDITION_INSTANCE,
                    .project = instance->project,
                    .name = instance->name,
                    .advice = advise_if_stopped(instance, findings->arena),
                    .cause =
                        "Its root disk has been writable so far, and readonly=true takes effect at its next start."});
        }
    }
    return sql_done(s, err);
}
