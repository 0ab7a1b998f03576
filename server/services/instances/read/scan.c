/* See scan.h. The IDs are selected first. Each table then has one query that is ordered by instance and moves along
 * with them, so the cost depends on the selected instances and not on the others. */
#include "scan.h"

#include "pending_items.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/volumes/bindings.h"

#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    SKIPPED_ROWS_MAX = 12,      /* stepping over more rows costs more than starting the query again */
    TAKEN_AT_ONCE = 128,        /* instances that a thread takes from a selection */
    VISITED_BYTES_MAX = 6 << 10 /* of visited instances that are freed together, which spares the allocator's lock */
};

/* ---- profiles and expansion ---- */

struct known_profile {
    int64_t id;
    char *name;
    struct spec spec;
    UT_hash_handle hh;
};

struct profile_cache {
    struct sql *sql;
    struct arena *arena;
    const struct instance_filter *filter; /* may replace the settings of one profile */
    struct known_profile *by_id;
};

static int load_profile(struct profile_cache *cache, struct known_profile *profile, struct error *err)
{
    struct sql_stmt *s = sql_query(cache->sql, "SELECT name FROM profiles WHERE id = ?1", "i", profile->id);
    profile->name = arena_strdup(cache->arena, sql_next(s) ? sql_text(s, 0) : "");
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (cache->filter->profile_as != NULL && cache->filter->profile == profile->id) {
        spec_overlay(&profile->spec, cache->filter->profile_as, cache->arena);
        return STATUS_OK;
    }
    return spec_load(cache->sql, "profile", profile->id, &profile->spec, cache->arena, err);
}

/* Returns NULL after an error. */
static const struct known_profile *find_profile(struct profile_cache *cache, int64_t id, struct error *err)
{
    struct known_profile *profile = NULL;
    HASH_FIND(hh, cache->by_id, &id, sizeof id, profile);
    if (profile != NULL) {
        return profile;
    }
    profile = arena_alloc(cache->arena, sizeof *profile);
    profile->id = id;
    if (load_profile(cache, profile, err) != STATUS_OK) {
        return NULL;
    }
    HASH_ADD(hh, cache->by_id, id, sizeof profile->id, profile);
    return profile;
}

static void append_setting(struct settings *settings, struct setting setting, struct arena *arena)
{
    settings->items = arena_grow(arena, settings->items, settings->count, sizeof *settings->items);
    settings->items[settings->count++] = setting;
}

/* Merges sorted lists. Of equal keys, the one of the last layer counts. */
static void merge_config(const struct spec *const *layers, size_t count, struct settings *out, struct arena *arena)
{
    size_t at[INSTANCE_PROFILES_MAX + 1];
    memset(at, 0, count * sizeof *at);
    for (;;) {
        const struct setting *least = NULL;
        size_t from = 0;
        for (size_t i = 0; i < count; i++) {
            if (at[i] == layers[i]->config.count) {
                continue;
            }
            const struct setting *head = &layers[i]->config.items[at[i]];
            const int order = least != NULL ? strcmp(head->key, least->key) : -1;
            if (order == 0) {
                at[from]++;
            }
            if (order <= 0) {
                least = head;
                from = i;
            }
        }
        if (least == NULL) {
            return;
        }
        at[from]++;
        append_setting(out, *least, arena);
    }
}

/* Maps the key environment.NAME to `layer` for each NAME=VALUE in a value of oci.environment. */
static void note_variables(json_t *layer_of, const char *text, size_t layer, struct arena *arena)
{
    json_t *words = NULL;
    command_split(text, &words, ERROR_IGNORED); /* it was validated when it was set */
    for (size_t i = 0; i < json_array_size(words); i++) {
        const char *word = json_string_value(json_array_get(words, i));
        json_object_set_new(layer_of, arena_printf(arena, "environment.%.*s", (int)strcspn(word, "="), word),
                            json_integer((json_int_t)layer));
    }
    json_decref(words);
}

static bool is_set_from(const struct spec *const *layers, size_t first, size_t count, const char *key)
{
    while (first < count && settings_get(&layers[first]->config, key) == NULL) {
        first++;
    }
    return first < count;
}

/* Each variable comes from the last layer that sets it, whether in oci.environment or in environment.*. */
static void merge_variables(const struct spec *const *layers, size_t count, struct settings *out, struct arena *arena)
{
    static const char list_key[] = "oci.environment";
    if (settings_get(out, list_key) == NULL) {
        return;
    }
    json_t *layer_of = json_object();
    const char *joined = NULL;
    for (size_t i = 0; i < count; i++) {
        const char *text = settings_get(&layers[i]->config, list_key);
        if (text != NULL) {
            note_variables(layer_of, text, i, arena);
            joined = joined != NULL ? arena_printf(arena, "%s %s", joined, text) : text;
        }
    }
    size_t kept = 0;
    for (size_t i = 0; i < out->count; i++) {
        const json_t *layer = json_object_get(layer_of, out->items[i].key);
        if (layer == NULL || is_set_from(layers, (size_t)json_integer_value(layer), count, out->items[i].key)) {
            out->items[kept++] = out->items[i];
        }
    }
    out->count = kept;
    settings_set(out, list_key, joined, arena);
    json_decref(layer_of);
}

/* The result has its own lists, which the caller may change, and borrows all text from the layers. */
static struct spec expand(const struct spec *const *layers, size_t count, struct arena *arena)
{
    struct spec out = {0};
    merge_config(layers, count, &out.config, arena);
    merge_variables(layers, count, &out.config, arena);
    for (size_t i = 0; i < count; i++) {
        for (size_t d = 0; d < layers[i]->devices.count; d++) {
            const struct device_settings *from = &layers[i]->devices.items[d];
            struct device_settings *to = devices_add(&out.devices, from->name, arena);
            to->binding = from->binding;
            to->options.count = 0;
            for (size_t k = 0; k < from->options.count; k++) {
                append_setting(&to->options, from->options.items[k], arena);
            }
        }
    }
    spec_finish_expansion(&out);
    return out;
}

int instance_expand(struct sql *sql, const int64_t *profile_ids, size_t count, const struct spec *own,
                    struct spec *expanded, struct arena *arena, struct error *err)
{
    const struct spec *layers[INSTANCE_PROFILES_MAX + 1];
    struct spec *specs = arena_alloc(arena, (count + 1) * sizeof *specs);
    if (count > INSTANCE_PROFILES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Too many profiles (at most %d)", INSTANCE_PROFILES_MAX);
    }
    for (size_t i = 0; i < count; i++) {
        if (spec_load(sql, "profile", profile_ids[i], &specs[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        layers[i] = &specs[i];
    }
    spec_overlay(&specs[count], own, arena); /* a copy, because `own` may not live as long as the arena */
    layers[count] = &specs[count];
    *expanded = expand(layers, count + 1, arena);
    return STATUS_OK;
}

static int expand_from_cache(struct profile_cache *cache, struct instance *instance, struct error *err)
{
    const struct spec *layers[INSTANCE_PROFILES_MAX + 1];
    covey_assert(instance->profile_count <= INSTANCE_PROFILES_MAX);
    for (size_t i = 0; i < instance->profile_count; i++) {
        const struct known_profile *profile = find_profile(cache, instance->profile_ids[i], err);
        if (profile == NULL) {
            return (int)err->code;
        }
        layers[i] = &profile->spec;
    }
    layers[instance->profile_count] = &instance->own;
    const struct device_set former = instance->expanded.devices;
    instance->expanded = expand(layers, instance->profile_count + 1, cache->arena);
    disks_keep(&instance->expanded.devices, &former);
    return STATUS_OK;
}

int instances_expand_again(struct sql *sql, const struct instance_filter *filter, struct instance *instances,
                           size_t count, struct arena *arena, struct error *err)
{
    struct profile_cache cache = {.sql = sql, .arena = arena, .filter = filter};
    int status = STATUS_OK;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = expand_from_cache(&cache, &instances[i], err);
    }
    HASH_CLEAR(hh, cache.by_id);
    return status;
}

/* ---- cursors ---- */

struct cursor {
    const char *query; /* ordered by its first column, the instance's ID, from ?1 on */
    struct sql_stmt *stmt;
    int64_t id; /* of the current row; INT64_MAX after the last row or an error */
};

enum table { TABLE_INSTANCES, TABLE_CONFIG, TABLE_DEVICES, TABLE_PROFILES, TABLE_CHANGES, TABLES };

struct reading {
    struct sql *sql;
    struct cursor cursors[TABLES];
    struct profile_cache profiles;
    struct arena *arena; /* for the current instance */
};

static void cursor_step(struct cursor *cursor)
{
    cursor->id = sql_next(cursor->stmt) ? sql_int(cursor->stmt, 0) : INT64_MAX;
}

/* Moves forward to the first row of this instance or a later one. */
static struct cursor *cursor_seek(struct reading *in, enum table table, int64_t id)
{
    struct cursor *cursor = &in->cursors[table];
    if (cursor->stmt != NULL) {
        for (int skipped = 0; cursor->id < id && skipped < SKIPPED_ROWS_MAX; skipped++) {
            cursor_step(cursor);
        }
        if (cursor->id >= id) {
            return cursor;
        }
        (void)sql_done(cursor->stmt, ERROR_IGNORED); /* it has a row, so it has not failed */
    }
    cursor->stmt = sql_query(in->sql, cursor->query, "i", id);
    cursor_step(cursor);
    return cursor;
}

/* Returns `status` if that is an error, and else the first error of a query. */
static int reading_end(struct reading *in, int status, struct error *err)
{
    for (size_t i = 0; i < TABLES; i++) {
        if (in->cursors[i].stmt == NULL) {
            continue;
        }
        if (status == STATUS_OK) {
            status = sql_done(in->cursors[i].stmt, err);
        } else {
            (void)sql_done(in->cursors[i].stmt, ERROR_IGNORED);
        }
    }
    HASH_CLEAR(hh, in->profiles.by_id);
    return status;
}

/* ---- one instance ---- */

#define INSTANCES_QUERY                                                                                                \
    "SELECT i.id, i.project_id, i.storage_pool_id, i.node_id, n.name, n.state, p.name, i.name, i.description,"         \
    " i.operation, i.architecture, i.creation_date, i.last_use_date, i.phase, i.ephemeral, i.stateful, i.volume,"      \
    " i.type"                                                                                                          \
    " FROM instances i CROSS JOIN nodes n ON n.id = i.node_id CROSS JOIN projects p ON p.id = i.project_id"            \
    " WHERE i.id >= ?1 ORDER BY i.id"

static const char *copy_text(struct reading *in, const struct cursor *cursor, int column)
{
    const char *text = sql_text(cursor->stmt, column);
    return text[0] != '\0' ? arena_strdup(in->arena, text) : "";
}

static struct instance read_row(struct reading *in, const struct cursor *row)
{
    struct sql_stmt *s = row->stmt;
    return (struct instance){.id = row->id,
                             .project_id = sql_int(s, 1),
                             .pool_id = sql_int(s, 2),
                             .member = (uint64_t)sql_int(s, 3),
                             .member_name = copy_text(in, row, 4),
                             .member_state = sql_int(s, 5),
                             .project = copy_text(in, row, 6),
                             .name = copy_text(in, row, 7),
                             .description = copy_text(in, row, 8),
                             .operation = copy_text(in, row, 9),
                             .architecture = sql_int(s, 10),
                             .type = (enum instance_type)sql_int(s, 17),
                             .created_ns = sql_int(s, 11),
                             .used_ns = sql_int(s, 12),
                             .phase = sql_int(s, 13),
                             .ephemeral = sql_int(s, 14) != 0,
                             .stateful = sql_int(s, 15) != 0,
                             .volume = sql_null(s, 16) ? NULL : copy_text(in, row, 16)};
}

static void read_config(struct reading *in, struct instance *one)
{
    for (struct cursor *row = cursor_seek(in, TABLE_CONFIG, one->id); row->id == one->id; cursor_step(row)) {
        const struct setting setting = {copy_text(in, row, 1), copy_text(in, row, 2)};
        if (setting.value[0] != '\0') {
            append_setting(&one->own.config, setting, in->arena); /* the rows are sorted by key */
        }
    }
}

static void read_pending(struct reading *in, struct instance *one)
{
    const struct cursor *row = cursor_seek(in, TABLE_CHANGES, one->id);
    if (row->id == one->id) {
        one->pending = (unsigned)sql_int(row->stmt, 1);
        one->pending_error = str_empty(sql_text(row->stmt, 2)) ? NULL : copy_text(in, row, 2);
    }
}

static void read_devices(struct reading *in, struct instance *one)
{
    for (struct cursor *row = cursor_seek(in, TABLE_DEVICES, one->id); row->id == one->id; cursor_step(row)) {
        struct device_settings *device = devices_add(&one->own.devices, sql_text(row->stmt, 1), in->arena);
        if (!sql_null(row->stmt, 2)) {
            settings_set(&device->options, sql_text(row->stmt, 2), sql_text(row->stmt, 3), in->arena);
        }
    }
}

struct applied_profile {
    int64_t profile, order, row;
};

static int by_apply_order(const void *a, const void *b)
{
    const struct applied_profile *x = a, *y = b;
    return x->order != y->order ? (x->order > y->order) - (x->order < y->order) : (x->row > y->row) - (x->row < y->row);
}

/* Reads the instance's profiles, and expands its settings with them. */
static int read_profiles(struct reading *in, struct instance *one, struct error *err)
{
    const struct spec *layers[INSTANCE_PROFILES_MAX + 1];
    struct applied_profile *applied = NULL;
    size_t count = 0;
    for (struct cursor *row = cursor_seek(in, TABLE_PROFILES, one->id); row->id == one->id; cursor_step(row)) {
        applied = arena_grow(in->arena, applied, count, sizeof *applied);
        applied[count++] =
            (struct applied_profile){sql_int(row->stmt, 1), sql_int(row->stmt, 2), sql_int(row->stmt, 3)};
    }
    if (count > 1) { /* SQLite would set up a sorter for every instance */
        qsort(applied, count, sizeof *applied, by_apply_order);
    }
    for (size_t i = 0; i < count && i < INSTANCE_PROFILES_MAX; i++) {
        const struct known_profile *profile = find_profile(&in->profiles, applied[i].profile, err);
        if (profile == NULL) {
            return (int)err->code;
        }
        one->profiles = arena_grow(in->arena, one->profiles, i, sizeof *one->profiles);
        one->profile_ids = arena_grow(in->arena, one->profile_ids, i, sizeof *one->profile_ids);
        one->profiles[i] = profile->name;
        one->profile_ids[i] = profile->id;
        layers[one->profile_count++] = &profile->spec;
    }
    layers[one->profile_count] = &one->own;
    one->expanded = expand(layers, one->profile_count + 1, in->arena);
    return STATUS_OK;
}

static int visit_instance(struct reading *in, const struct instance_scan *scan, int64_t id, struct error *err)
{
    const struct cursor *row = cursor_seek(in, TABLE_INSTANCES, id);
    if (row->id != id) {
        return STATUS_OK; /* reading_end() reports a failed query */
    }
    struct instance one = read_row(in, row);
    if (scan->specs) {
        read_config(in, &one);
        read_pending(in, &one);
        read_devices(in, &one);
        if (read_profiles(in, &one, err) != STATUS_OK ||
            disks_load(in->sql, one.id, &one.own.devices, &one.expanded.devices, in->arena, err) != STATUS_OK ||
            (one.pending != 0 &&
             pending_items_load(in->sql, one.id, in->arena, &one.pending_items, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return scan->visit(scan->ud, &one, err);
}

/* ---- many instances ---- */

static int by_id(const void *a, const void *b)
{
    const int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

void instance_selection_sort(struct instance_selection *selection)
{
    if (selection->count > 1) {
        qsort(selection->ids, selection->count, sizeof *selection->ids, by_id);
    }
}

/* The columns are the ID, the name and, at least if the filter has no project, the project's name. */
static struct sql_stmt *query_names(struct sql *sql, const struct instance_scan *scan, int64_t project)
{
    const struct instance_filter *filter = &scan->filter;
    if (scan->name_in_any_case != NULL) {
        return sql_query(sql,
                         "SELECT i.id, i.name, p.name FROM instances i CROSS JOIN projects p ON p.id = i.project_id"
                         " WHERE i.name = ?2 COLLATE NOCASE AND ?1 IN (0, p.id)",
                         "is", project, scan->name_in_any_case);
    }
    if (filter->name != NULL) {
        return sql_query(sql, "SELECT id, name FROM instances WHERE project_id = ?1 AND name = ?2", "is", project,
                         filter->name);
    }
    if (project != 0) {
        return sql_query(sql, "SELECT id, name FROM instances WHERE project_id = ?1", "i", project);
    }
    if (filter->profile != 0) {
        log_debug("profile.load_users", "profile=%lld", (long long)filter->profile);
        return sql_query(sql,
                         "SELECT i.id, i.name, p.name FROM instances_profiles JOIN instances i ON i.id = instance_id"
                         " JOIN projects p ON p.id = i.project_id WHERE profile_id = ?1",
                         "i", filter->profile);
    }
    return sql_query(sql, "SELECT i.id, i.name, p.name FROM projects p CROSS JOIN instances i ON i.project_id = p.id",
                     "");
}

int instances_select(struct sql *sql, const struct instance_scan *scan, struct instance_selection *out,
                     struct arena *arena, struct error *err)
{
    *out = (struct instance_selection){0};
    const char *project = scan->filter.project;
    int64_t id = 0;
    if (project != NULL && project_id(sql, project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = query_names(sql, scan, id);
    while (sql_next(s)) {
        if (scan->wanted == NULL ||
            scan->wanted(scan->ud, project != NULL ? project_or_default(project) : sql_text(s, 2), sql_text(s, 1))) {
            out->ids = arena_grow(arena, out->ids, out->count, sizeof *out->ids);
            out->ids[out->count++] = sql_int(s, 0);
        }
    }
    instance_selection_sort(out);
    return sql_done(s, err);
}

/* Profiles are loaded into `kept`. Instances go into `each`, which is cleared in between unless it is `kept`. */
static int run_scan(struct sql *sql, const struct instance_scan *scan, struct instance_selection *selection,
                    struct arena *kept, struct arena *each, struct error *err)
{
    struct reading in = {.sql = sql, .arena = each, .profiles = {.sql = sql, .arena = kept, .filter = &scan->filter}};
    in.cursors[TABLE_INSTANCES].query = INSTANCES_QUERY;
    in.cursors[TABLE_CONFIG].query =
        "SELECT instance_id, key, value FROM instances_config WHERE instance_id >= ?1 ORDER BY instance_id, key";
    in.cursors[TABLE_DEVICES].query = "SELECT instance_id, name, key, value FROM instances_devices d"
                                      " LEFT JOIN instances_devices_config ON instance_device_id = d.id"
                                      " WHERE instance_id >= ?1 ORDER BY instance_id";
    in.cursors[TABLE_PROFILES].query = "SELECT instance_id, profile_id, apply_order, id FROM instances_profiles"
                                       " WHERE instance_id >= ?1 ORDER BY instance_id";
    in.cursors[TABLE_CHANGES].query =
        "SELECT instance_id, parts, error FROM instances_changes INDEXED BY instances_changes_pending"
        " WHERE parts <> 0 AND instance_id >= ?1 ORDER BY instance_id";
    int status = STATUS_OK;
    size_t next = 0;
    while (status == STATUS_OK && (next = atomic_fetch_add(&selection->taken, TAKEN_AT_ONCE)) < selection->count) {
        for (size_t i = next; i < next + TAKEN_AT_ONCE && i < selection->count && status == STATUS_OK; i++) {
            status = visit_instance(&in, scan, selection->ids[i], err);
            if (each != kept && each->bytes > VISITED_BYTES_MAX) {
                arena_clear(each);
            }
        }
    }
    return reading_end(&in, status, err);
}

int instances_visit(struct sql *sql, const struct instance_scan *scan, struct instance_selection *selection,
                    struct error *err)
{
    struct arena kept, each;
    arena_init(&kept);
    arena_init(&each);
    const int status = run_scan(sql, scan, selection, &kept, &each, err);
    arena_clear(&each);
    arena_clear(&kept);
    return status;
}

struct loaded {
    struct arena *arena;
    struct instance *items;
    size_t count;
};

static int keep_instance(void *ud, const struct instance *instance, struct error *err)
{
    struct loaded *loaded = ud;
    loaded->items = arena_grow(loaded->arena, loaded->items, loaded->count, sizeof *loaded->items);
    loaded->items[loaded->count++] = *instance;
    return STATUS_OK;
}

static int by_name(const void *a, const void *b)
{
    const struct instance *x = a, *y = b;
    const int order = strcmp(x->name, y->name);
    return order != 0 ? order : strcmp(x->project, y->project);
}

int instances_load(struct sql *sql, const struct instance_filter *filter, bool specs, struct arena *arena,
                   struct instance **out, size_t *count, struct error *err)
{
    struct loaded loaded = {.arena = arena};
    const struct instance_scan scan = {.filter = *filter, .specs = specs, .visit = keep_instance, .ud = &loaded};
    struct instance_selection selection;
    *out = NULL;
    *count = 0;
    if (instances_select(sql, &scan, &selection, arena, err) != STATUS_OK ||
        run_scan(sql, &scan, &selection, arena, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (loaded.count > 1) {
        qsort(loaded.items, loaded.count, sizeof *loaded.items, by_name);
    }
    *out = loaded.items;
    *count = loaded.count;
    return STATUS_OK;
}
