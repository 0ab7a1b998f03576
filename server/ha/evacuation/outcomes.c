/* See outcomes.h. */
#include "outcomes.h"

#include "server/cluster/members.h"
#include "server/services/instances/run/halted.h"
#include "server/services/instances/run/power.h"
#include "server/services/placement/candidates.h"

Outcome *outcomes_entry(struct outcomes *outcomes, const struct instance *instance)
{
    for (size_t i = outcomes->count; i-- > 0;) {
        if (str_eq(outcomes->items[i]->name, instance->name) &&
            str_eq(outcomes->items[i]->project, instance->project)) {
            return outcomes->items[i];
        }
    }
    Outcome *entry = arena_alloc(outcomes->arena, sizeof *entry);
    covey__v1__instance_outcome__init(entry);
    entry->name = arena_strdup(outcomes->arena, instance->name);
    entry->project = arena_strdup(outcomes->arena, instance->project);
    entry->from = entry->to = arena_strdup(outcomes->arena, instance->member_name);
    outcomes->items = (Outcome **)arena_grow(outcomes->arena, (void *)outcomes->items, outcomes->count, sizeof(void *));
    outcomes->items[outcomes->count++] = entry;
    return entry;
}

void outcomes_explain(struct outcomes *outcomes, const struct instance *instance, const char *why)
{
    outcomes->explained = true;
    outcomes_entry(outcomes, instance)->why = arena_strdup(outcomes->arena, why);
}

struct recovery {
    struct outcomes *outcomes;
    const char *operation, *from;
};

static int read_moved(struct sql *sql, void *ud, struct error *err)
{
    const struct recovery *in = ud;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT p.name, i.name, i.id FROM instances_placements d"
                  " JOIN instances i ON i.id = d.instance_id AND i.node_id = d.node_id"
                  " JOIN projects p ON p.id = i.project_id WHERE d.operation = ?1 AND d.operation <> '' ORDER BY 1, 2",
                  "s", in->operation);
    while (sql_next(rows)) {
        const struct instance moved = {
            .project = sql_text(rows, 0), .name = sql_text(rows, 1), .member_name = in->from};
        Outcome *entry = outcomes_entry(in->outcomes, &moved);
        struct power power;
        if (power_read(sql, sql_int(rows, 2), in->outcomes->arena, &power, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        entry->was_running = power_should_run(power.state);
    }
    return sql_done(rows, err);
}

int outcomes_recover(struct outcomes *outcomes, struct op *op, const char *from, struct error *err)
{
    struct recovery in = {outcomes, op_uuid(op), from};
    return op_taken_up(op) ? daemon_read(the_daemon, DB_LINEARIZABLE, read_moved, &in, NULL, err) : STATUS_OK;
}

/* An application that keeps exiting is in service, even if this finds it between two runs. */
static bool is_between_runs(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                            struct arena *arena)
{
    struct power_report host = {0};
    return instance_restarts_itself(instance) && instance->member_state == MEMBER_CREATED &&
           str_empty(instance->power.error) &&
           (instance->power.pending ||
            (power_ask_host(instance->member, spec, arena, &host, ERROR_IGNORED) == STATUS_OK &&
             (host.halted || host.alive || host.generation > instance->power.generation)));
}

struct row_count {
    const Outcome *entry;
    int64_t rows;
};

static int read_row_count(struct sql *sql, void *ud, struct error *err)
{
    struct row_count *in = ud;
    return sql_get_int(sql, &in->rows, err,
                       "SELECT count(*) FROM instances i JOIN projects p ON p.id = i.project_id"
                       " WHERE p.name = ?1 AND i.name = ?2",
                       "ss", in->entry->project, in->entry->name);
}

/* Whether the instance has been deleted or renamed since its step. */
static bool is_gone(const Outcome *entry)
{
    struct row_count in = {.entry = entry};
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_row_count, &in, NULL, ERROR_IGNORED) == STATUS_OK &&
           in.rows == 0;
}

static int refresh_entry(struct outcomes *outcomes, Outcome *entry, struct error *err)
{
    struct arena arena;
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    arena_init(&arena);
    const int status = instance_find(entry->project, entry->name, &arena, &instance, &spec, err);
    if (status == STATUS_OK) {
        const bool answers = attach_member_ready(instance->member);
        entry->to = arena_strdup(outcomes->arena, instance->member_name);
        const int64_t code = answers ? instance_live_status(instance, spec, &arena) : CODE_ERROR;
        entry->running = answers && (code_alive(code) || is_between_runs(instance, spec, &arena));
        entry->frozen = code == CODE_FROZEN;
        if (entry->live && entry->frozen) {
            entry->why = "live move; it is still paused";
        }
        if (entry->was_running && !entry->running && str_empty(entry->why)) {
            entry->why = answers ? "it did not start, or has stopped again" : "its member does not respond";
        }
    }
    arena_clear(&arena);
    return status;
}

int outcomes_publish(struct outcomes *outcomes, struct op *op, struct error *err)
{
    json_t *list = json_array();
    for (size_t i = 0; i < outcomes->count; i++) {
        struct error failure = ERROR_INIT;
        const int status = refresh_entry(outcomes, outcomes->items[i], &failure);
        if (status != STATUS_OK && is_gone(outcomes->items[i])) {
            outcomes->items[i]->was_running = false; /* nobody waits for its start or its move any longer */
            outcomes->items[i]->why = "";
            continue;
        }
        if (status != STATUS_OK) {
            json_decref(list);
            *err = failure;
            return status;
        }
        struct buf text = {0};
        codec_to_json(&outcomes->items[i]->base, &text);
        json_array_append_new(list, json_loadb(text.data, text.len, 0, NULL));
        buf_free(&text);
    }
    op_set_metadata(op, "instances", list);
    return STATUS_OK;
}
