/* Lifecycle events of volumes, and the descriptions that are stored beside their files. */
#include "volumes.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/cluster/offline.h"
#include "server/core/events/events.h"

enum { ABOUT_MS = 60000 };

void volume_lifecycle(const struct caller *requestor, const char *action, const struct volume *volume,
                      const char *snapshot, const char *context_json)
{
    struct arena arena;
    arena_init(&arena);
    const char *url = snapshot != NULL ? volume_snapshot_url(volume, "custom", snapshot, &arena)
                                       : volume_url(volume, "custom", &arena);
    events_lifecycle(action, url, volume->project, requestor, context_json, volume->member_name);
    arena_clear(&arena);
}

static void (*describer)(const char *source, const char *project);

void volumes_described_by(void (*fn)(const char *source, const char *project))
{
    describer = fn;
}

void volume_describe(const char *source, const char *project)
{
    if (describer != NULL) {
        describer(source, project);
    }
}

int volume_about(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena, json_t **about,
                 struct error *err)
{
    Covey__Internal__V1__VolumeDescription *answer = NULL;
    *about = NULL;
    if (!member_online(the_daemon, member)) {
        return member_refuse_offline(err, member, "The member of the volume is offline");
    }
    int status = agent_get_volume_description(to_agent(member, arena, ABOUT_MS), volume, &answer, err);
    if (status == STATUS_OK) {
        json_t *found = json_loads(answer->text, 0, NULL);
        const char *id = json_string_value(json_object_get(json_object_get(found, ABOUT_OWN), ABOUT_VOLUME));
        /* otherwise it describes the volume that this one was copied from */
        *about = str_eq(id, volume->id) ? json_incref(found) : NULL;
        json_decref(found);
    }
    return status;
}

void volume_renamed(const struct caller *requestor, const char *action, const struct volume *volume,
                    const char *snapshot, const char *former)
{
    struct buf context = {0};
    buf_puts(&context, "{\"old_name\":");
    buf_json_string(&context, former);
    buf_puts(&context, "}");
    volume_lifecycle(requestor, action, volume, snapshot, context.data);
    buf_free(&context);
}
