/* UID/GID maps; see id_ranges.h. */
#include "id_ranges.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { VOLUME_IDS_BYTES_MAX = 256 << 10 };

void id_ranges_free(struct id_ranges *set)
{
    free(set->items);
    *set = (struct id_ranges){0};
}

static void append_range(struct id_ranges *set, struct id_range range)
{
    if (range.size <= 0)
        return;
    set->items = xrealloc(set->items, (set->count + 1) * sizeof(*set->items));
    set->items[set->count++] = range;
}

void id_ranges_plain(struct id_ranges *set, int64_t uid, int64_t gid, int64_t size)
{
    *set = (struct id_ranges){xcalloc(2, sizeof(*set->items)), 2};
    set->items[0] = (struct id_range){.group = false, .host = uid, .size = size};
    set->items[1] = (struct id_range){.group = true, .host = gid, .size = size};
}

/* ---- lines ---- */

static bool ranges_overlap(int64_t a, int64_t a_size, int64_t b, int64_t b_size)
{
    return a < b + b_size && b < a + a_size;
}

/* Adds a range, which replaces the previous mapping of its container IDs. Returns -1 if the container already has these
 * host IDs, or if the map is full. */
static int replace_range(struct id_ranges *set, struct id_range new)
{
    struct id_ranges out = {0};
    bool placed = false;
    size_t same = 0;
    for (size_t i = 0; i < set->count; i++) {
        const struct id_range *old = &set->items[i];
        if (old->group != new.group || !ranges_overlap(old->inside, old->size, new.inside, new.size)) {
            append_range(&out, *old);
            continue;
        }
        int64_t before = new.inside - old->inside, after = new.inside + new.size - old->inside;
        append_range(&out, (struct id_range){old->group, old->host, old->inside, before});
        if (!placed)
            append_range(&out, new);
        placed = true;
        append_range(&out, (struct id_range){old->group, old->host + after, old->inside + after, old->size - after});
    }
    if (!placed)
        append_range(&out, new);
    bool taken = false;
    for (size_t i = 0; i < set->count; i++)
        taken = taken || (set->items[i].group ==
                          new.group &&ranges_overlap(set->items[i].host, set->items[i].size, new.host, new.size));
    for (size_t i = 0; i < out.count; i++)
        same += out.items[i].group == new.group;
    id_ranges_free(set);
    *set = out;
    return taken || same > ID_RANGES_MAX ? -1 : 0;
}

/* "N" or "N-M". */
static int read_range(const char *text, int64_t *first, int64_t *size)
{
    char digits[12];
    size_t length = strcspn(text, "-");
    int64_t last;
    snprintf(digits, sizeof(digits), "%.*s", (int)(length < sizeof(digits) ? length : 0), text);
    if (parse_i64(digits, 0, UINT32_MAX - 1, first))
        return -1;
    last = *first;
    if (text[length] && parse_i64(text + length + 1, *first, UINT32_MAX - 1, &last))
        return -1;
    *size = last - *first + 1;
    return 0;
}

static int add_line(struct id_ranges *set, const char *line, struct error *err)
{
    char type[8], host[32], inside[32], end;
    struct id_range new = {0};
    int64_t size;
    if (sscanf(line, "%7s %31s %31s %c", type, host, inside, &end) != 3 ||
        (!str_eq(type, "uid") && !str_eq(type, "gid") && !str_eq(type, "both")))
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid value: not like \"uid 1000 1000\", \"gid\" or \"both\": \"%.200s\"", line);
    if (read_range(host, &new.host, &size) || read_range(inside, &new.inside, &new.size) || size != new.size)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value: not two ID ranges of equal length: \"%.200s\"",
                         line);
    bool users = !str_eq(type, "gid"), groups = !str_eq(type, "uid");
    int failed = users ? replace_range(set, new) : 0;
    new.group = true;
    failed |= groups ? replace_range(set, new) : 0;
    return failed ? error_set(err, STATUS_INVALID_ARGUMENT,
                              "Invalid value: the container has these ids of the host already, or more than %d ranges: "
                              "\"%.200s\"",
                              ID_RANGES_MAX, line)
                  : STATUS_OK;
}

int id_ranges_add_lines(struct id_ranges *set, const char *lines, struct error *err)
{
    for (const char *at = lines ? lines : ""; *at; at += strspn(at, "\r\n")) {
        char line[96];
        size_t length = strcspn(at, "\r\n");
        snprintf(line, sizeof(line), "%.*s", (int)(length < sizeof(line) ? length : sizeof(line) - 1), at);
        at += length;
        if (line[strspn(line, " \t")] && add_line(set, line, err))
            return err->code;
    }
    return STATUS_OK;
}

/* ---- lookups ---- */

int64_t id_ranges_outside(const struct id_ranges *set, bool group, int64_t inside)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct id_range *range = &set->items[i];
        if (range->group == group && inside >= range->inside && inside - range->inside < range->size)
            return inside - range->inside + range->host;
    }
    return set->count ? -1 : inside;
}

int64_t id_ranges_inside(const struct id_ranges *set, bool group, int64_t host)
{
    for (size_t i = 0; i < set->count; i++) {
        const struct id_range *range = &set->items[i];
        if (range->group == group && host >= range->host && host - range->host < range->size)
            return host - range->host + range->inside;
    }
    return set->count ? -1 : host;
}

static int compare_ranges(const void *one, const void *other)
{
    const struct id_range *a = one, *b = other;
    if (a->group != b->group)
        return a->group ? 1 : -1;
    return a->inside < b->inside ? -1 : a->inside > b->inside;
}

void id_ranges_compose(const struct id_ranges *from, const struct id_ranges *to, struct id_ranges *out)
{
    struct id_range all[] = {{.size = UINT32_MAX}, {.group = true, .size = UINT32_MAX}};
    const struct id_ranges identity = {all, 2};
    from = from->count > 0 ? from : &identity;
    to = to->count > 0 ? to : &identity;
    for (size_t i = 0; i < from->count; i++) {
        for (size_t k = 0; k < to->count; k++) {
            const struct id_range *a = &from->items[i], *b = &to->items[k];
            const int64_t first = a->inside > b->inside ? a->inside : b->inside;
            const int64_t a_end = a->inside + a->size, b_end = b->inside + b->size;
            const int64_t end = a_end < b_end ? a_end : b_end;
            if (a->group != b->group || first >= end) {
                continue;
            }
            out->items = xrealloc(out->items, (out->count + 1) * sizeof *out->items);
            out->items[out->count++] = (struct id_range){.group = a->group,
                                                         .inside = a->host + first - a->inside,
                                                         .host = b->host + first - b->inside,
                                                         .size = end - first};
        }
    }
}

bool id_ranges_equal(const struct id_ranges *a, const struct id_ranges *b)
{
    if (a->count != b->count)
        return false;
    if (a->count == 0)
        return true;
    size_t bytes = a->count * sizeof(*a->items);
    struct id_range *x = xmalloc(bytes), *y = xmalloc(bytes);
    memcpy(x, a->items, bytes);
    memcpy(y, b->items, bytes);
    qsort(x, a->count, sizeof(*x), compare_ranges);
    qsort(y, b->count, sizeof(*y), compare_ranges);
    bool equal = true;
    for (size_t i = 0; i < a->count; i++)
        equal = equal && x[i].group == y[i].group && x[i].host == y[i].host && x[i].inside == y[i].inside &&
                x[i].size == y[i].size;
    free(x);
    free(y);
    return equal;
}

/* ---- JSON ---- */

json_t *id_ranges_json(const struct id_ranges *set)
{
    json_t *list = json_array();
    for (size_t i = 0; i < set->count; i++) {
        const struct id_range *range = &set->items[i];
        json_array_append_new(list, json_pack("{s:b, s:b, s:I, s:I, s:I}", "Isuid", !range->group, "Isgid",
                                              range->group, "Hostid", (json_int_t)range->host, "Nsid",
                                              (json_int_t)range->inside, "Maprange", (json_int_t)range->size));
    }
    return list;
}

char *id_ranges_text(const struct id_ranges *set)
{
    json_t *list = id_ranges_json(set);
    char *text = json_dumps(list, JSON_COMPACT);
    json_decref(list);
    if (!text)
        core_oom();
    return text;
}

int id_ranges_read(const json_t *json, struct id_ranges *set, struct error *err)
{
    const json_t *one;
    size_t i;
    *set = (struct id_ranges){0};
    json_array_foreach(json, i, one)
    {
        json_int_t host = -1, inside = -1, size = -1;
        int group = 0;
        if (json_unpack((json_t *)(uintptr_t)one, "{s:b, s:I, s:I, s:I}", "Isgid", &group, "Hostid", &host, "Nsid",
                        &inside, "Maprange", &size) < 0 ||
            host < 0 || inside < 0 || size <= 0 || host > UINT32_MAX - size || inside > UINT32_MAX - size) {
            id_ranges_free(set);
            return error_set(err, STATUS_DATA_LOSS, "The UID/GID map of the instance's files is damaged");
        }
        if (group && json_is_true(json_object_get(one, "Isuid"))) { /* LXD has one range for users and groups */
            append_range(set, (struct id_range){false, host, inside, size});
        }
        append_range(set, (struct id_range){group, host, inside, size});
    }
    return json_is_array(json) ? STATUS_OK
                               : error_set(err, STATUS_DATA_LOSS, "The UID/GID map of the instance's files is damaged");
}

int id_ranges_of_volume(const char *path, int64_t size, struct id_ranges *out, struct error *err)
{
    char *file = xasprintf("%s/" VOLUME_IDS, path);
    struct buf text = {0};
    struct stat st;
    int status = STATUS_OK;
    *out = (struct id_ranges){0};
    if (access(file, F_OK) == 0) {
        status = file_read(file, VOLUME_IDS_BYTES_MAX, &text, err);
        if (status == STATUS_OK) {
            json_t *json = json_loadb(text.data ? text.data : "", text.len, 0, NULL);
            status = id_ranges_read(json, out, err);
            json_decref(json);
        }
    } else if (stat(path, &st) < 0) {
        status = error_errno(err, errno, "Failed to stat the instance's volume");
    } else if (st.st_uid != 0) {
        id_ranges_plain(out, st.st_uid, st.st_gid, size);
    }
    buf_free(&text);
    free(file);
    return status;
}
