/* Overview.AcknowledgeIncident, on the leader. incidents.c decides what the warnings' status means for an incident. */
#include "overview.h"

#include "server/core/base/change.h"
#include "server/core/events/events.h"
#include "server/ha/incidents/scene.h"

struct acknowledgement {
    const char *id;
    struct scene scene;       /* as scene_begin() has returned it */
    struct name_list changed; /* the UUIDs of the warnings that were new */
};

static const Covey__V1__Incident *find_incident(const struct scene *scene, const char *id)
{
    for (const struct scene_condition *one = scene->conditions; one < scene->conditions + scene->condition_count;
         one++) {
        if (one->incident != NULL && (str_eq(one->incident->id, id) || str_eq(one->warning, id))) {
            return one->incident;
        }
    }
    return NULL;
}

static int write_acknowledgement(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct acknowledgement *in = ud;
    struct scene scene = in->scene;
    struct warning_query warnings;
    if (scene_read(sql, &scene, &warnings, err) != STATUS_OK) {
        return (int)err->code;
    }
    incidents_make(&scene);
    const Covey__V1__Incident *incident = find_incident(&scene, in->id);
    if (incident == NULL) {
        return error_because(err, CAUSE_NO_WARNING, STATUS_NOT_FOUND,
                             "Incident not found: no present incident or warning has this ID");
    }
    in->changed = (struct name_list){arena_alloc(scene.arena, incident->n_warnings * sizeof(void *))};
    for (size_t i = 0; i < incident->n_warnings; i++) {
        if (sql_exec(sql, err, "UPDATE warnings SET status = ?2 WHERE uuid = ?1 AND status = ?3", "sii",
                     incident->warnings[i], (int64_t)WARNING_ACKNOWLEDGED, (int64_t)WARNING_NEW) != STATUS_OK) {
            return (int)err->code;
        }
        if (sql_changes(sql) > 0) {
            in->changed.items[in->changed.count++] = incident->warnings[i];
        }
    }
    return STATUS_OK;
}

static void emit_events(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct acknowledgement *in = ud;
    for (size_t i = 0; i < in->changed.count; i++) {
        const char *source = arena_printf(in->scene.arena, "/1.0/warnings/%s", in->changed.items[i]);
        events_lifecycle("warning-acknowledged", source, "default", rpc_caller(call), NULL, NULL);
    }
}

int acknowledge__incident(struct rpc_call *call, const Covey__V1__AcknowledgeIncidentRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "acknowledge", .write = write_acknowledgement, .tell = emit_events};
    const struct acknowledgement in = {request->id, scene_begin(rpc_arena(call))};
    return change_start(call, &kind, &in, sizeof in, err);
}
