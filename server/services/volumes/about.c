/* See about.h. */
#include "about.h"

#include "server/core/base/timestamp.h"
#include "server/model/backups/consistency.h"

json_t *about_message(const ProtobufCMessage *message)
{
    struct buf text = {0};
    codec_to_json(message, &text);
    json_t *out = json_loadb(text.data, text.len, 0, NULL);
    buf_free(&text);
    return out;
}

static json_t *describe_volume_snapshot(const struct volume *volume, const struct volume_snapshot *snapshot,
                                        struct arena *arena)
{
    Covey__V1__StorageVolumeSnapshot out = COVEY__V1__STORAGE_VOLUME_SNAPSHOT__INIT;
    out.name = (char *)snapshot->name;
    out.description = (char *)snapshot->description;
    out.consistency = (char *)consistency_named(snapshot->consistency);
    out.content_type = (char *)volume_content(volume);
    out.config = settings_to_map(&snapshot->config, &covey__v1__storage_volume_snapshot__config_entry__descriptor,
                                 &out.n_config, arena);
    out.created_at = timestamp_make(snapshot->created_ns, arena);
    out.expires_at = timestamp_make(snapshot->expires_ns, arena);
    return about_message(&out.base);
}

json_t *about_volume(const struct volume *volume, const struct volume_snapshot *snapshots, size_t count,
                     struct arena *arena)
{
    json_t *were = json_array();
    for (size_t i = 0; i < count; i++) {
        json_array_append_new(were, describe_volume_snapshot(volume, &snapshots[i], arena));
    }
    return json_pack("{s:o, s:o}", "volume", about_message(&volume_show(volume, NULL, 0, arena)->base),
                     "volume_snapshots", were);
}
