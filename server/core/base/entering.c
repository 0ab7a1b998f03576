/* See entering.h. */
#include "entering.h"

#include "proto/core/hint.h"
#include "server/model/schedule.h"
#include <stdcountof.h>

static const struct {
    const char *key, *restriction;
} schedules[] = {
    {"backups.schedule", "restricted.backups"},
    {"backups.rehearsal.schedule", "restricted.backups"},
    {"snapshots.schedule", "restricted.snapshots"},
};

static bool is_scheduled(const struct settings *config, const char *key)
{
    const char *schedule = settings_get(config, key);
    return !str_empty(schedule) && !schedule_never_due(schedule);
}

static const char *append_key(const char *list, const struct settings *config, const char *key, struct arena *arena)
{
    return arena_printf(arena, "%s%s%s=\"%.128s\"", list, *list != '\0' ? ", " : "", key, settings_get(config, key));
}

int entering_drop_schedules(struct sql *sql, int64_t project, const char *subject, struct settings *own,
                            struct arena *arena, const char **note, struct error *err)
{
    const char *dropped = "";
    for (size_t i = 0; i < countof(schedules); i++) {
        bool is_blocked = false;
        if (is_scheduled(own, schedules[i].key) &&
            project_blocks(sql, project, schedules[i].restriction, &is_blocked, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_blocked) {
            dropped = append_key(dropped, own, schedules[i].key, arena);
            settings_set(own, schedules[i].key, NULL, arena);
        }
    }
    *note = *dropped == '\0'
                ? NULL
                : arena_printf(arena, "%s does not get %s, which its project does not allow", subject, dropped);
    return STATUS_OK;
}

int entering_check_schedules(const struct restrictions *rules, const char *project, const struct settings *own,
                             struct error *err)
{
    for (size_t i = 0; i < countof(schedules); i++) {
        if (is_scheduled(own, schedules[i].key) && restriction_blocks(rules, schedules[i].restriction)) {
            error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED, "Project \"%s\" doesn't allow %s", project,
                          schedules[i].key);
            return error_hint(err, "unset that key before the move, or have an administrator set %s=allow",
                              schedules[i].restriction);
        }
    }
    return STATUS_OK;
}

const char *entering_describe_inherited(const struct settings *expanded, struct arena *arena)
{
    const char *list = "", *replicas = settings_get(expanded, "replica.members");
    for (size_t i = 0; i < countof(schedules); i++) {
        if (is_scheduled(expanded, schedules[i].key)) {
            list = append_key(list, expanded, schedules[i].key, arena);
        }
    }
    if (!str_empty(replicas) && !str_eq(replicas, "0")) {
        list = append_key(list, expanded, "replica.members", arena);
    }
    return *list != '\0' ? arena_printf(arena, "The copy inherits %s", list) : NULL;
}
