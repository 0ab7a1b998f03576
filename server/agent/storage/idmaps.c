/* See idmaps.h. A container gets the host's whole range or an isolated one (security.idmap.isolated, .size, .base),
 * plus the entries of raw.idmap. Its volume records the map that it last ran with. Isolated ranges are recorded in the
 * run-time directories, so that no two containers get the same one. */
#include "idmaps.h"

#include "server/agent/registry/registry.h"
#include "server/model/instances/instance_type.h"
#include "storage_state.h"
#include "volumes.h"
#include <errno.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ISOLATED_IDS = 65536, RECORD_BYTES_MAX = 64 };

/* ---- ranges of isolated containers ---- */

struct isolated_range {
    int64_t offset, size; /* within the host's range, whose first 65536 IDs are left to the shared map */
};

static char *record_path(const struct host *host, const char *key)
{
    return runtime_file(host, key, "idmap");
}

/* Returns a size of 0 if there is no valid record. An offset is negative if security.idmap.base is below the range of
 * the host. */
static struct isolated_range read_range(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    struct buf text = {0};
    long long offset = 0, size = 0;
    if (file_read(path, RECORD_BYTES_MAX, &text, ERROR_IGNORED) || !text.data ||
        sscanf(text.data, "%lld %lld", &offset, &size) != 2 || offset < -(long long)UINT32_MAX || offset > UINT32_MAX ||
        size > UINT32_MAX)
        size = 0;
    buf_free(&text);
    free(path);
    return (struct isolated_range){offset, size};
}

static int write_range(const struct host *host, const char *key, struct isolated_range range, struct error *err)
{
    char *path = record_path(host, key), text[RECORD_BYTES_MAX];
    int length = snprintf(text, sizeof(text), "%lld %lld", (long long)range.offset, (long long)range.size);
    int status = file_write_atomic(path, text, (size_t)length, 0600, err);
    free(path);
    return status;
}

static void remove_range(const struct host *host, const char *key)
{
    char *path = record_path(host, key);
    if (unlink(path) < 0 && errno != ENOENT)
        log_warn("host.idmap", "path=%s errno=%d", path, errno);
    free(path);
}

static int compare_offsets(const void *a, const void *b)
{
    int64_t x = ((const struct isolated_range *)a)->offset, y = ((const struct isolated_range *)b)->offset;
    return x < y ? -1 : x > y;
}

/* Keeps the container's recorded range if it still fits, and otherwise finds the first gap that is large enough. The
 * caller holds idmap_lock. */
static int find_range(struct host *host, const char *key, int64_t size, struct isolated_range *out, struct error *err)
{
    *out = read_range(host, key);
    if (out->size == size && out->offset >= ISOLATED_IDS && out->offset + size <= host->map.size)
        return STATUS_OK;
    json_t *keys = instances__keys(host);
    struct isolated_range *others = xcalloc(json_array_size(keys) + 1, sizeof(*others));
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *other_key = json_string_value(json_array_get(keys, i));
        struct isolated_range other = str_eq(other_key, key) ? (struct isolated_range){0} : read_range(host, other_key);
        if (other.size > 0)
            others[count++] = other;
    }
    json_decref(keys);
    qsort(others, count, sizeof(*others), compare_offsets);
    *out = (struct isolated_range){ISOLATED_IDS, size};
    for (size_t i = 0; i < count && others[i].offset < out->offset + size; i++)
        if (others[i].offset + others[i].size > out->offset)
            out->offset = others[i].offset + others[i].size;
    free(others);
    return out->offset + size <= host->map.size
               ? STATUS_OK
               : error_set(err, STATUS_RESOURCE_EXHAUSTED,
                           "This host has no %lld user IDs left for another isolated instance", (long long)size);
}

/* With `keep`, reserves the range for the container. */
static int choose_isolated_range(struct host *host, const InstanceSpec *spec, const char *key, bool keep,
                                 struct isolated_range *out, struct error *err)
{
    const char *size_text = config__get(spec, "security.idmap.size"),
               *base_text = config__get(spec, "security.idmap.base");
    int64_t size = ISOLATED_IDS, base;
    if (size_text && !str_eq(size_text, "auto") && parse_i64(size_text, 1, UINT32_MAX, &size))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid config: security.idmap.size: \"%.64s\"", size_text);
    if (base_text && parse_i64(base_text, 1, UINT32_MAX - size, &base))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid config: security.idmap.base: a range of %lld IDs cannot start at \"%.64s\"",
                         (long long)size, base_text);
    pthread_mutex_lock(&host->storage->idmap_lock);
    int status = STATUS_OK;
    if (base_text)
        *out = (struct isolated_range){base - host->map.uid, size};
    else
        status = find_range(host, key, size, out, err);
    if (!status && keep)
        status = write_range(host, key, *out, err);
    pthread_mutex_unlock(&host->storage->idmap_lock);
    return status;
}

/* ---- what the host allows ---- */

/* Returns the first ID from `first` on that no line delegates to root, or `end` if there is none. */
static int64_t first_missing(const char *text, int64_t first, int64_t end)
{
    for (bool found = true; found && first < end;) {
        found = false;
        for (const char *line = text ? text : ""; *line; line += strcspn(line, "\n"), line += *line == '\n') {
            long long base, size;
            if ((sscanf(line, "root:%lld:%lld", &base, &size) == 2 || sscanf(line, "0:%lld:%lld", &base, &size) == 2) &&
                base >= 0 && first >= base && first - base < size) {
                first = size < end - base ? base + size : end;
                found = true;
            }
        }
    }
    return first < end ? first : end;
}

int idmap__check_allowed(const char *file, bool group, const struct id_range *range, struct error *err)
{
    struct buf text = {0};
    if (range->host == 0 && range->size == 1)
        return STATUS_OK;                                        /* root may always map its own ID, as with newuidmap */
    file_read(file, SUBID_FILE_BYTES_MAX, &text, ERROR_IGNORED); /* a missing file allows nothing */
    int64_t end = range->host + range->size, missing = first_missing(text.data, range->host, end);
    buf_free(&text);
    return missing == end ? STATUS_OK
                          : error_set(err, STATUS_FAILED_PRECONDITION,
                                      "This host does not allow containers to use %s %lld: %s needs the line "
                                      "\"root:%lld:%lld\"",
                                      group ? "group" : "user", (long long)missing, file, (long long)missing,
                                      (long long)(end - missing));
}

static int check_allowed(const struct host *host, const struct id_ranges *ids, struct error *err)
{
    for (size_t i = 0; i < ids->count; i++) {
        const struct id_range *range = &ids->items[i];
        int64_t base = range->group ? host->map.gid : host->map.uid;
        bool of_host = range->host >= base && range->host + range->size <= base + host->map.size;
        if (!of_host && idmap__check_allowed(range->group ? "/etc/subgid" : "/etc/subuid", range->group, range, err))
            return err->code;
    }
    return STATUS_OK;
}

/* ---- the map of one container ---- */

/* *base is the start of an isolated range, or 0. The caller frees *out, after a failure too. */
static int compute_map(struct host *host, const InstanceSpec *spec, const char *key, bool keep, struct id_ranges *out,
                       int64_t *base, struct error *err)
{
    struct isolated_range own = {0, host->map.size};
    *out = (struct id_ranges){0};
    *base = 0;
    if (instance_type_is_machine(spec->type)) { /* only the helpers that copy its volume use the map */
        id_ranges_plain(out, host->map.uid, host->map.gid, host->map.size);
        return STATUS_OK;
    }
    if (config__bool(spec, "security.privileged"))
        return STATUS_OK;
    if (config__bool(spec, "security.idmap.isolated")) {
        if (choose_isolated_range(host, spec, key, keep, &own, err))
            return err->code;
        *base = host->map.uid + own.offset;
    }
    bool chosen = *base && config__get(spec, "security.idmap.base"); /* applies to users and groups */
    id_ranges_plain(out, host->map.uid + own.offset, chosen ? *base : host->map.gid + own.offset, own.size);
    if (id_ranges_add_lines(out, config__get(spec, "raw.idmap"), err))
        return error_prefix(err, "Invalid config: raw.idmap");
    return check_allowed(host, out, err);
}

int idmap__validate(struct host *host, const InstanceSpec *spec, struct error *err)
{
    struct id_ranges ids;
    int64_t base;
    char *key = instances__key(spec->project, spec->name);
    int status = compute_map(host, spec, key, false, &ids, &base, err);
    id_ranges_free(&ids);
    free(key);
    return status;
}

int idmap__wanted(struct host *host, const InstanceSpec *spec, const char *key, struct id_ranges *out, int64_t *base,
                  struct error *err)
{
    return compute_map(host, spec, key, true, out, base, err);
}

void idmap__new(struct host *host, const InstanceSpec *spec, struct id_ranges *out, json_t *helper_args)
{
    int64_t base;
    char *key = instances__key(spec->project, spec->name);
    if (compute_map(host, spec, key, false, out, &base, ERROR_IGNORED)) { /* the start reports the error */
        id_ranges_free(out);
        id_ranges_plain(out, host->map.uid, host->map.gid, host->map.size);
    }
    json_object_set_new(helper_args, "ids", id_ranges_json(out));
    free(key);
}

int idmap__record(const struct host *host, const char *folder, const struct id_ranges *ids, struct error *err)
{
    if (idmap__has(host, folder, ids))
        return STATUS_OK;
    char *path = xasprintf("%s/" VOLUME_IDS, folder), *text = id_ranges_text(ids);
    int status = file_write_atomic(path, text, strlen(text), 0600, err);
    free(path);
    free(text);
    return status;
}

bool idmap__has(const struct host *host, const char *volume, const struct id_ranges *ids)
{
    struct id_ranges now;
    char *unfinished = xasprintf("%s/" VOLUME_SHIFT, volume);
    bool same =
        access(unfinished, F_OK) < 0 && id_ranges_of_volume(volume, host->map.size, &now, ERROR_IGNORED) == STATUS_OK;
    free(unfinished);
    if (!same)
        return false;
    same = id_ranges_equal(&now, ids);
    id_ranges_free(&now);
    return same;
}

int idmap__start(struct host *host, const InstanceSpec *spec, const char *key, const char *volume,
                 struct id_ranges *out, int64_t *base, struct error *err)
{
    if (compute_map(host, spec, key, true, out, base, err))
        return err->code;
    if (!idmap__has(host, volume, out))
        return error_set(err, STATUS_UNAVAILABLE, "The instance was changed while it was starting: start it again");
    if (!*base)
        remove_range(host, key);
    return STATUS_OK;
}

void idmap__tell(const struct id_ranges *ids, int64_t base, struct volatile_key **keys, size_t *key_count)
{
    static const char *const names[] = {"volatile.idmap.current", "volatile.idmap.next", "volatile.last_state.idmap"};
    enum { NAMES = countof(names) };
    *keys = xrealloc(*keys, (*key_count + NAMES + 1) * sizeof(**keys));
    for (size_t i = 0; i < NAMES; i++)
        (*keys)[(*key_count)++] = (struct volatile_key){xstrdup(names[i]), id_ranges_text(ids)};
    (*keys)[(*key_count)++] = (struct volatile_key){xstrdup("volatile.idmap.base"), xasprintf("%lld", (long long)base)};
}

static void add_key(Covey__Internal__V1__InstanceKeys *keys, struct arena *arena, const char *key, char *value)
{
    Covey__Internal__V1__InstanceKeys__VolatileEntry *entry = arena_alloc(arena, sizeof(*entry));
    covey__internal__v1__instance_keys__volatile_entry__init(entry);
    entry->key = arena_strdup(arena, key);
    entry->value = arena_strdup(arena, value);
    keys->volatile_[keys->n_volatile_++] = entry;
    free(value);
}

void idmap__next(struct host *host, const InstanceSpec *spec, struct arena *arena,
                 Covey__Internal__V1__InstanceKeys **out)
{
    enum { KEYS = 3 };
    *out = arena_alloc(arena, sizeof(**out));
    covey__internal__v1__instance_keys__init(*out);
    if (instance_type_is_machine(spec->type)) {
        return;
    }
    struct id_ranges next, now;
    int64_t base;
    char *volume = NULL, *key = instances__key(spec->project, spec->name);
    bool runs = instances__alive(instances__status(host, spec, NULL)); /* a running container keeps its range */
    (*out)->volatile_ = arena_alloc(arena, KEYS * sizeof(void *));
    if (compute_map(host, spec, key, !runs, &next, &base, ERROR_IGNORED) == STATUS_OK) {
        add_key(*out, arena, "volatile.idmap.next", id_ranges_text(&next));
        add_key(*out, arena, "volatile.idmap.base", xasprintf("%lld", (long long)base));
    }
    id_ranges_free(&next);
    if (spec->pool && volumes__root(host, spec, &volume, ERROR_IGNORED) == STATUS_OK &&
        id_ranges_of_volume(volume, host->map.size, &now, ERROR_IGNORED) == STATUS_OK) {
        add_key(*out, arena, "volatile.last_state.idmap", id_ranges_text(&now));
        id_ranges_free(&now);
    }
    free(volume);
    free(key);
}
