/* See index.h. The names in the texts are those of LXD 5.0. */
#include "index.h"

#include <stdlib.h>
#include <string.h>

enum { ANSWER_WELL = 200 };
#define INNER "subvolumes"

typedef Covey__Internal__V1__VolumeSettings VolumeSettings;
typedef Covey__Internal__V1__MigrationSnapshot Snapshot;

/* ---- a JSON text is one run of the stream ---- */

static int send_text(struct migration_stream *fs, json_t *text, struct error *err)
{
    char *data = json_dumps(text, JSON_COMPACT);
    json_decref(text);
    if (data == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Settings of a volume are not UTF-8");
    }
    int status = migration_stream_write(fs, data, strlen(data), err);
    free(data);
    if (status != STATUS_OK) {
        return status;
    }
    return migration_stream_write(fs, NULL, 0, err);
}

static int receive_text(struct migration_stream *fs, json_t **out, struct error *err)
{
    struct buf text = {0};
    const uint8_t *data = NULL;
    size_t len = 0;
    int status;
    *out = NULL;
    do {
        status = migration_stream_read(fs, &data, &len, err);
        if (status == STATUS_OK) {
            buf_add(&text, data, len);
        }
    } while (status == STATUS_OK && len > 0 && text.len <= MIGRATION_MESSAGE_BYTES_MAX);
    if (status == STATUS_OK) {
        *out = json_loadb(text.data != NULL ? text.data : "", text.len, 0, NULL);
    }
    buf_free(&text);
    return status != STATUS_OK || *out != NULL
               ? status
               : error_set(err, STATUS_INVALID_ARGUMENT, "The other server's settings are invalid");
}

/* ---- settings ---- */

static json_t *describe_volume(const char *name, const VolumeSettings *settings, const json_t *inner)
{
    json_t *config = json_object();
    for (size_t i = 0; settings != NULL && i < settings->n_config; i++) {
        json_object_set_new(config, settings->config[i]->key, json_string(settings->config[i]->value));
    }
    json_t *out = json_pack("{s:s, s:s, s:o}", "name", name, "description",
                            settings != NULL ? settings->description : "", "config", config);
    if (json_object_get(inner, name) != NULL) {
        json_object_set(out, INNER, json_object_get(inner, name));
    }
    return out;
}

static char *copy_text(const json_t *text, struct arena *arena)
{
    return json_is_string(text) ? arena_strdup(arena, json_string_value(text)) : "";
}

static VolumeSettings *read_settings(const json_t *from, struct arena *arena)
{
    VolumeSettings *out = arena_alloc(arena, sizeof *out);
    json_t *config = json_object_get(from, "config"), *value;
    const char *key;
    covey__internal__v1__volume_settings__init(out);
    out->description = copy_text(json_object_get(from, "description"), arena);
    out->config = arena_alloc(arena, (json_object_size(config) + 1) * sizeof(void *));
    json_object_foreach(config, key, value)
    {
        Covey__Internal__V1__VolumeSettings__ConfigEntry *entry = arena_alloc(arena, sizeof *entry);
        covey__internal__v1__volume_settings__config_entry__init(entry);
        entry->key = arena_strdup(arena, key);
        entry->value = copy_text(value, arena);
        out->config[out->n_config++] = entry;
    }
    return out;
}

/* LXD and Incus exchange the times of a custom volume's snapshots only here, not in the offer. */
static void describe_time(json_t *snapshot, const char *field, int64_t unix_ns)
{
    char text[40];
    if (unix_ns > 0) {
        time_rfc3339(unix_ns, text, sizeof text);
        json_object_set_new(snapshot, field, json_string(text));
    }
}

/* Returns 0 for "never", which LXD writes as the year 1. */
static int64_t read_time(const json_t *snapshot, const char *field)
{
    enum { SECOND_NS = 1000000000 };
    const char *text = json_string_value(json_object_get(snapshot, field));
    int64_t seconds = 0;
    int32_t nanos = 0;
    const bool valid = text != NULL && time_parse_rfc3339_parts(text, &seconds, &nanos) == 0;
    return valid && seconds > 0 && seconds < INT64_MAX / SECOND_NS ? seconds * SECOND_NS + nanos : 0;
}

/* A custom volume of LXD 5.0 has nothing but its name. */
static char *read_identity(const json_t *config, struct arena *arena)
{
    const json_t *instance = json_object_get(config, "Container"), *volume = json_object_get(config, "Volume");
    const char *name = copy_text(json_object_get(volume, "name"), arena);
    const int64_t created_ns = read_time(volume, "created_at");
    if (json_is_object(instance)) {
        return copy_text(json_object_get(json_object_get(instance, "config"), "volatile.uuid"), arena);
    }
    if (created_ns != 0) {
        return arena_printf(arena, "%lld", (long long)created_ns);
    }
    return *name != '\0' ? arena_printf(arena, "name %s", name) : "";
}

/* ---- both sides ---- */

int migration_index_send(struct migration_stream *fs, const VolumeSettings *settings, Snapshot *const *snapshots,
                         size_t count, const json_t *inner, struct error *err)
{
    json_t *list = json_array(), *answer = NULL;
    for (size_t i = 0; i < count; i++) {
        json_t *snapshot = describe_volume(snapshots[i]->name, snapshots[i]->settings, inner);
        describe_time(snapshot, "created_at", snapshots[i]->created_at);
        describe_time(snapshot, "expires_at", snapshots[i]->expires_at);
        json_array_append_new(list, snapshot);
    }
    json_t *volumes = json_pack("{s:o, s:o}", "Volume", describe_volume("", settings, inner), "VolumeSnapshots", list);
    if (send_text(fs, json_pack("{s:o}", "config", volumes), err) != STATUS_OK ||
        receive_text(fs, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (json_integer_value(json_object_get(answer, "StatusCode")) != ANSWER_WELL) {
        const char *why = json_string_value(json_object_get(answer, "Error"));
        status =
            error_set(err, STATUS_FAILED_PRECONDITION, "The other server reported: %.400s", why != NULL ? why : "no");
    }
    json_decref(answer);
    return status;
}

int migration_index_receive(struct migration_stream *fs, bool refresh, struct arena *arena,
                            Covey__Internal__V1__TakenMigration *out, json_t **inner, struct error *err)
{
    json_t *text = NULL, *one;
    size_t i;
    *inner = json_object();
    if (receive_text(fs, &text, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *config = json_object_get(text, "config"), *volume = json_object_get(config, "Volume"),
                 *list = json_object_get(config, "VolumeSnapshots");
    out->settings = json_is_object(volume) ? read_settings(volume, arena) : NULL;
    out->identity = read_identity(config, arena);
    json_object_set(*inner, "", json_object_get(volume, INNER));
    out->snapshots = arena_alloc(arena, (json_array_size(list) + 1) * sizeof(void *));
    json_array_foreach(list, i, one)
    {
        Snapshot *snapshot = arena_alloc(arena, sizeof *snapshot);
        covey__internal__v1__migration_snapshot__init(snapshot);
        snapshot->name = copy_text(json_object_get(one, "name"), arena);
        snapshot->settings = read_settings(one, arena);
        snapshot->created_at = read_time(one, "created_at");
        snapshot->expires_at = read_time(one, "expires_at");
        json_object_set(*inner, snapshot->name, json_object_get(one, INNER));
        out->snapshots[out->n_snapshots++] = snapshot;
    }
    json_decref(text);
    return send_text(fs, json_pack("{s:i, s:s, s:b}", "StatusCode", ANSWER_WELL, "Error", "", "Refresh", (int)refresh),
                     err);
}
