/* See scheduled.h. */
#include "scheduled.h"

int instances_list_scheduled(struct sql *sql, const char *key, scheduled_request_fn *make_request,
                             struct timetable_round *round, struct error *err)
{
    static const char count_users[] = "SELECT (SELECT count(*) FROM instances_config WHERE key = ?1) +"
                                      " (SELECT count(*) FROM profiles_config WHERE key = ?1)";
    struct instance *instances = NULL;
    int64_t users = 0;
    size_t count = 0;
    if (sql_get_int(sql, &users, err, count_users, "s", key) != STATUS_OK ||
        (users > 0 &&
         instances_load(sql, &(struct instance_filter){0}, true, round->arena, &instances, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct instance *one = &instances[i];
        const char *schedule = settings_get(&one->expanded.config, key);
        if (str_empty(schedule) || one->phase != PHASE_CREATED) {
            continue;
        }
        const int64_t minute = timetable_due(round, schedule, one->id, one->created_ns);
        const ProtobufCMessage *request = minute != 0 ? make_request(one, round->arena) : NULL;
        if (request != NULL) {
            timetable_add(round,
                          (struct timetable_entry){one->id, minute, one->project, one->name, request, one->member});
        }
    }
    return STATUS_OK;
}
