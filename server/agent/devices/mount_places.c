/* Where disks and device nodes are mounted in a container, and in which order. The "path" of such a part has its
 * symbolic links resolved inside the container, because neither liblxc nor the helper follows one; where that made a
 * difference, "given_path" keeps what the device says. */
#include "device_parts.h"
#include "devices.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include <stdlib.h>
#include <string.h>

static bool has_place(const json_t *part)
{
    return json_object_get(part, "path") != NULL && !json_is_true(json_object_get(part, "hidden"));
}

static const char *given_path(const json_t *part)
{
    return part_text(part, json_object_get(part, "given_path") != NULL ? "given_path" : "path");
}

/* Replaces the part by a copy: the record of the container may share the original. */
static void set_path(json_t *parts, size_t index, const char *path)
{
    json_t *part = json_array_get(parts, index);
    if (str_eq(part_text(part, "path"), path)) {
        return;
    }
    json_t *copy = json_copy(part);
    json_object_set_new(copy, "given_path", json_string(given_path(part)));
    json_object_set_new(copy, "path", json_string(path));
    json_array_set_new(parts, index, copy);
}

void mount_places__keep_present(struct device_view *view)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        for (size_t k = 0; k < json_array_size(view->now); k++) {
            const json_t *part = json_array_get(view->parts, i);
            const json_t *present = json_array_get(view->now, k);
            if (has_place(part) && str_eq(part_text(present, "device"), part_text(part, "device")) &&
                str_eq(given_path(present), given_path(part))) {
                set_path(view->parts, i, part_text(present, "path"));
            }
        }
    }
}

/* The /dev of a starting container is empty, so paths in it need no helper. */
static bool may_meet_links(const struct device_view *view)
{
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        const json_t *part = json_array_get(view->parts, i);
        const bool fresh_dev =
            view->now == NULL && parts__kind(part) == &node_part && str_prefix(part_text(part, "path"), "dev/");
        if (has_place(part) && !fresh_dev && !parts__have(view->now, part)) {
            return true;
        }
    }
    return false;
}

static int resolve_links(struct device_view *view, const char *root, struct error *err)
{
    json_t *answer = NULL;
    json_t *in =
        json_pack("{s:s, s:b, s:o}", "root", root, "mounted", view->now != NULL, "mounts", mounts__binds(view->parts));
    if (host__helper(view->host, "places", in, HELPER_QUICK_MS_MAX, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    size_t next = 0;
    for (size_t i = 0; i < json_array_size(view->parts); i++) {
        if (!has_place(json_array_get(view->parts, i))) {
            continue;
        }
        const char *path = json_string_value(json_array_get(json_object_get(answer, "paths"), next++));
        if (path != NULL) {
            set_path(view->parts, i, path);
        }
    }
    json_decref(answer);
    return STATUS_OK;
}

static size_t path_depth(const char *path)
{
    size_t depth = 0;
    for (path += strspn(path, "/"); *path != '\0'; path += strspn(path, "/")) {
        path += strcspn(path, "/");
        depth++;
    }
    return depth;
}

void mount_places__sort(json_t *parts)
{
    size_t sorted = 0;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        json_t *part = json_array_get(parts, i);
        if (parts__kind(part) != &mount_part) {
            continue;
        }
        const size_t depth = path_depth(part_text(part, "path"));
        size_t at = sorted++;
        while (at > 0 && path_depth(part_text(json_array_get(parts, at - 1), "path")) > depth) {
            at--;
        }
        json_array_insert(parts, at, part);
        json_array_remove(parts, i + 1);
    }
}

int mount_places__choose(struct device_view *view, const char *root, struct error *err)
{
    mount_places__keep_present(view);
    mount_places__sort(view->parts); /* so that links which an outer disk covers are not read */
    if (may_meet_links(view) && resolve_links(view, root, err) != STATUS_OK) {
        return (int)err->code;
    }
    mount_places__sort(view->parts);
    return STATUS_OK;
}

static bool is_below(const char *path, const char *directory)
{
    for (;;) {
        path += strspn(path, "/");
        directory += strspn(directory, "/");
        const size_t length = strcspn(directory, "/");
        if (length == 0) {
            return *path != '\0';
        }
        if (strcspn(path, "/") != length || strncmp(path, directory, length) != 0) {
            return false;
        }
        path += length;
        directory += length;
    }
}

/* Whether the part is inside a disk of `parts` that `others` lacks. */
static bool is_in_missing_disk(const json_t *part, const json_t *parts, const json_t *others)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *disk = json_array_get(parts, i);
        if (is_below(part_text(part, "path"), part_text(disk, "path")) && parts__kind(disk) == &mount_part &&
            !parts__have(others, disk)) {
            return true;
        }
    }
    return false;
}

bool mount_places__is_displaced(const json_t *part, const json_t *from, const json_t *to)
{
    return has_place(part) && (is_in_missing_disk(part, from, to) || is_in_missing_disk(part, to, from));
}

int mount_places__check_change(const json_t *from, const json_t *to, struct error *err)
{
    for (size_t i = 0; i < json_array_size(from); i++) {
        const json_t *part = json_array_get(from, i);
        if (str_eq(part_text(part, "type"), "tmpfs") && parts__have(to, part) &&
            mount_places__is_displaced(part, from, to)) {
            return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                                 "Disk \"%s\" is in memory and would lose its files: a disk that contains its path can "
                                 "only be changed while the instance is stopped",
                                 part_text(part, "device"));
        }
    }
    return STATUS_OK;
}
