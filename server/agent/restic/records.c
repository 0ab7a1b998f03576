/* See records.h. The registered records are only in memory, because uploads do not survive a restart either. */
#include "records.h"

#include "proto/core/json_text.h"
#include <stdlib.h>
#include <string.h>

struct entry {
    struct entry *next;
    char *id;
    struct restic_upload upload;
    json_t *prefixes; /* by the IDs of the volumes that were restored */
    int64_t restored_bytes;
};

static struct {
    pthread_mutex_t lock; /* protects the list and its entries */
    struct entry *first;
} uploads = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* The caller holds the lock. */
static struct entry **find_entry(const char *id)
{
    struct entry **at = &uploads.first;
    while (*at != NULL && !str_eq((*at)->id, id)) {
        at = &(*at)->next;
    }
    return at;
}

static bool is_record(const json_t *record)
{
    const char *snapshot = json_text(record, "snapshot");
    return strlen(snapshot) == 64 && strspn(snapshot, "0123456789abcdef") == 64 &&
           json_is_object(json_object_get(record, "index")) && json_array_size(json_object_get(record, "volumes")) > 0;
}

int restic_record_format(const json_t *record)
{
    if (json_object_get(record, "sparse") != NULL) {
        return RESTIC_FORMAT_SPARSE;
    }
    return json_object_get(record, "disks") != NULL ? RESTIC_FORMAT_SEGMENTS : RESTIC_FORMAT_FILES;
}

int restic_upload_add(const char *id, const char *path, const json_t *repository, struct error *err)
{
    json_t *record = json_load_file(path, 0, NULL);
    const json_int_t format = json_integer_value(json_object_get(record, "format"));
    if (format != restic_record_format(record) || !is_record(record)) {
        json_decref(record);
        return format > RESTIC_FORMAT_SPARSE
                   ? error_set(err, STATUS_UNIMPLEMENTED, "The backup needs a later version of covey")
                   : error_set(err, STATUS_DATA_LOSS, "The record of the backup is damaged");
    }
    struct entry *entry = xmalloc(sizeof *entry);
    pthread_mutex_lock(&uploads.lock);
    *entry = (struct entry){uploads.first, xstrdup(id), {json_deep_copy(repository), record}, json_object(), 0};
    uploads.first = entry;
    pthread_mutex_unlock(&uploads.lock);
    return STATUS_OK;
}

void restic_upload_remove(const char *id)
{
    pthread_mutex_lock(&uploads.lock);
    struct entry **at = find_entry(id), *entry = *at;
    if (entry != NULL) {
        *at = entry->next;
        restic_upload_close(&entry->upload);
        json_decref(entry->prefixes);
        free(entry->id);
        free(entry);
    }
    pthread_mutex_unlock(&uploads.lock);
}

bool restic_upload_exists(const char *id)
{
    int64_t bytes = 0;
    return restic_upload_progress(id, 0, &bytes);
}

bool restic_upload_open(const char *id, struct restic_upload *out)
{
    pthread_mutex_lock(&uploads.lock);
    const struct entry *entry = *find_entry(id);
    *out = entry != NULL ? entry->upload : (struct restic_upload){0};
    json_incref(out->repository);
    json_incref(out->record);
    pthread_mutex_unlock(&uploads.lock);
    return out->record != NULL;
}

void restic_upload_close(struct restic_upload *upload)
{
    json_decref(upload->repository);
    json_decref(upload->record);
    *upload = (struct restic_upload){0};
}

void restic_upload_note(const char *id, const char *volume, const char *prefix)
{
    pthread_mutex_lock(&uploads.lock);
    const struct entry *entry = *find_entry(id);
    if (entry != NULL) {
        json_object_set_new(entry->prefixes, volume, json_string(prefix));
    }
    pthread_mutex_unlock(&uploads.lock);
}

char *restic_upload_prefix(const char *id, const char *volume)
{
    pthread_mutex_lock(&uploads.lock);
    const struct entry *entry = *find_entry(id);
    const char *known = entry != NULL ? json_text(entry->prefixes, volume) : "";
    char *prefix = *known != '\0' ? xstrdup(known) : NULL;
    pthread_mutex_unlock(&uploads.lock);
    return prefix;
}

bool restic_upload_progress(const char *id, int64_t more, int64_t *total)
{
    pthread_mutex_lock(&uploads.lock);
    struct entry *entry = *find_entry(id);
    if (entry != NULL) {
        entry->restored_bytes += more;
        *total = entry->restored_bytes;
    }
    pthread_mutex_unlock(&uploads.lock);
    return entry != NULL;
}

const json_t *restic_record_volume(const json_t *record, const char *prefix)
{
    const json_t *volume = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(record, "volumes"), i, volume)
    {
        if (str_eq(json_text(volume, "prefix"), prefix)) {
            return volume;
        }
    }
    return NULL;
}

/* ---- the index ---- */

/* Returns a copy as YAML would give it, with all scalars as strings. jansson's parser has limited the depth. */
static json_t *copy_as_strings(json_t *value)
{
    json_t *copy = json_is_array(value) ? json_array() : json_object(), *one = NULL;
    const char *key = NULL;
    size_t i = 0;
    json_array_foreach(value, i, one)
    {
        json_array_append_new(copy, copy_as_strings(one));
    }
    json_object_foreach(value, key, one)
    {
        json_object_set_new(copy, key, copy_as_strings(one));
    }
    if (json_is_array(value) || json_is_object(value)) {
        return copy;
    }
    json_decref(copy);
    if (json_is_string(value) || json_is_null(value)) {
        return json_copy(value);
    }
    char *text = json_dumps(value, JSON_ENCODE_ANY);
    copy = json_string(text);
    free(text);
    return copy;
}

static json_int_t number_in(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

/* Gives the order of the snapshots and the sizes of their disks, with positions that no file has. */
static json_t *describe_layout(const json_t *volumes)
{
    json_t *layout = json_object();
    for (size_t i = 0; i + 1 < json_array_size(volumes); i++) {
        const json_t *volume = json_array_get(volumes, i);
        const json_int_t disk_bytes = number_in(volume, "disk_bytes");
        char *path = xasprintf("%s%s", json_text(volume, "prefix"), disk_bytes > 0 ? ".img" : "");
        json_object_set_new(layout, path, json_pack("[I, I, I]", (json_int_t)i, (json_int_t)i + 1, disk_bytes));
        free(path);
    }
    return layout;
}

/* A record of version 0.5 has only the sizes of all files with their holes. The same holds for a disk whose use was not
 * known. */
static void add_data_bytes(const json_t *record, const json_t *last, json_t *index)
{
    const json_int_t volumes = (json_int_t)json_array_size(json_object_get(record, "volumes"));
    json_int_t bytes = number_in(record, "data_bytes");
    bool counts_holes = false;
    if (number_in(last, "disk_bytes") > 0) {
        bytes = number_in(last, "disk_used_bytes");
        counts_holes = bytes == number_in(last, "disk_bytes");
    } else if (json_object_get(record, "data_bytes") == NULL) {
        bytes = number_in(record, "bytes") / volumes;
        counts_holes = true;
    }
    json_object_set_new(index, "counts_holes", json_boolean(counts_holes));
    json_object_set_new(index, "data_bytes", json_integer(bytes));
}

/* The record has the sums for files. Of a disk, only the data by which it has shrunk since is known to be its own. */
static void add_snapshot_bytes(const json_t *record, json_t *index)
{
    const json_t *volumes = json_object_get(record, "volumes");
    json_int_t whole = number_in(record, "snapshot_bytes"), own = number_in(record, "snapshot_own_bytes");
    for (size_t i = 0; i + 1 < json_array_size(volumes); i++) {
        const json_int_t used = number_in(json_array_get(volumes, i), "disk_used_bytes");
        const json_int_t next = number_in(json_array_get(volumes, i + 1), "disk_used_bytes");
        if (used < number_in(json_array_get(volumes, i), "disk_bytes")) { /* or else its use was not known */
            whole += used;
            own += used > next ? used - next : 0;
        }
    }
    json_object_set_new(index, "snapshot_bytes", json_integer(whole));
    json_object_set_new(index, "snapshot_own_bytes", json_integer(own));
}

json_t *restic_upload_index(const char *id)
{
    struct restic_upload upload;
    if (!restic_upload_open(id, &upload)) {
        return NULL;
    }
    const json_t *volumes = json_object_get(upload.record, "volumes");
    const json_t *last = json_array_get(volumes, json_array_size(volumes) - 1);
    json_t *index = copy_as_strings(json_object_get(upload.record, "index")), *snapshot = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(json_object_get(index, "config"), "snapshots"), i, snapshot)
    {
        json_object_del(snapshot, "expanded_config"); /* unused, and most of a long index */
    }
    const bool is_machine = json_is_true(json_object_get(last, "machine"));
    json_object_set_new(index, "layout", describe_layout(volumes));
    json_object_set_new(index, "disk_bytes", json_integer(is_machine ? number_in(last, "disk_bytes") : 0));
    add_data_bytes(upload.record, last, index);
    add_snapshot_bytes(upload.record, index);
    restic_upload_close(&upload);
    return index;
}
