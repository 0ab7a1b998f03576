/* Reads the description that a volume has of itself. See found.h. */
#include "found.h"

#include "proto/core/json_text.h"
#include "server/cluster/agents.h"
#include "server/core/base/quota.h"
#include "server/ha/replicas/send_description.h"
#include "server/model/storage/lineage.h"
#include "server/services/transfer/copies.h"

enum { FETCH_MS = 60000 };

static int64_t time_of(const json_t *object, const char *key)
{
    int64_t unix_ns = 0;
    return time_parse_rfc3339(json_text(object, key), &unix_ns) == 0 ? unix_ns : 0;
}

static void parse_description(json_t *about, bool is_root, struct description *out)
{
    const json_t *object = json_object_get(about, is_root ? "container" : "volume"),
                 *config = json_object_get(object, "config");
    out->about = about;
    out->name = json_text(object, "name");
    out->uuid = is_root ? json_text(config, "volatile.uuid") : "";
    out->is_lost_copy = json_object_get(config, QUOTA_LEFT) != NULL;
    out->epoch = json_integer_value(json_object_get(json_object_get(about, ABOUT_OWN), ABOUT_EPOCH));
    out->created_ns = time_of(object, "created_at");
    out->used_ns = time_of(object, "last_used_at");
}

int description_fetch_any(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena,
                          struct description *out, struct error *err)
{
    Covey__Internal__V1__VolumeSpec named = *volume;
    Covey__Internal__V1__VolumeDescription *answer = NULL;
    named.instance = "unknown"; /* any name will do */
    *out = (struct description){.name = "", .uuid = ""};
    if (agent_get_volume_description(to_agent(member, arena, FETCH_MS), &named, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *file = json_loads(answer->text, 0, NULL), *replica = json_object_get(file, ABOUT_REPLICA);
    const bool is_replica = replica != NULL;
    json_t *about = json_incref(is_replica ? replica : file);
    json_decref(file);
    if (!str_eq(json_text(json_object_get(about, ABOUT_OWN), ABOUT_VOLUME), volume->id)) {
        json_decref(about); /* it describes the volume that this one was copied from */
        return STATUS_OK;
    }
    out->written_ns = answer->written_at;
    parse_description(about, volume->kind == VOLUME_ROOT, out);
    const json_t *own = json_object_get(about, ABOUT_OWN);
    if (is_replica) {
        out->root = json_text(own, ABOUT_ROOT);
        out->source = json_text(own, ABOUT_SOURCE);
        out->taken_ns = json_integer_value(json_object_get(own, ABOUT_TAKEN));
    }
    out->lineage = json_text(own, ABOUT_LINEAGE);
    if (str_empty(out->lineage)) { /* as the upgrade has set it in the database */
        const struct lineage_position position = {.count = out->taken_ns};
        out->lineage = is_replica ? lineage_at(LINEAGE_FIRST, position, arena) : LINEAGE_FIRST;
    }
    return STATUS_OK;
}

int description_fetch(uint64_t member, const Covey__Internal__V1__VolumeSpec *volume, struct arena *arena,
                      struct description *out, struct error *err)
{
    const int status = description_fetch_any(member, volume, arena, out, err);
    if (out->root != NULL) {
        json_decref(out->about);
        *out = (struct description){.name = "", .uuid = ""};
    }
    return status;
}

bool description_may_come_later(int status)
{
    return status != STATUS_OK && status != STATUS_NOT_FOUND && status != STATUS_DATA_LOSS &&
           status != STATUS_INTERNAL && status != STATUS_RESOURCE_EXHAUSTED;
}

/* A move begins no new history, so only dates order its two volumes. Starts are dated by the leader, and files by their
 * own hosts. */
bool description_is_later(const struct description *one, const struct description *other)
{
    if (str_eq(one->uuid, other->uuid) &&
        (lineage_succeeds(one->lineage, other->lineage) || lineage_succeeds(other->lineage, one->lineage))) {
        return lineage_succeeds(one->lineage, other->lineage);
    }
    return one->used_ns != other->used_ns && str_eq(one->uuid, other->uuid) ? one->used_ns > other->used_ns
                                                                            : one->written_ns > other->written_ns;
}

const json_t *described_snapshots(const struct description *description, Covey__Internal__V1__VolumeKind kind)
{
    return json_object_get(description->about, kind == VOLUME_ROOT ? "snapshots" : "volume_snapshots");
}

struct described_snapshot described_snapshot_at(const struct description *description,
                                                Covey__Internal__V1__VolumeKind kind, int64_t parent, size_t index)
{
    const json_t *ids = json_object_get(json_object_get(description->about, ABOUT_OWN), ABOUT_SNAPSHOTS);
    json_t *item = json_array_get(described_snapshots(description, kind), index);
    const char *name = json_text(item, "name");
    return (struct described_snapshot){.description = description,
                                       .kind = kind,
                                       .parent = parent,
                                       .item = item,
                                       .name = name,
                                       .volume = json_string_value(json_object_get(ids, name))};
}
