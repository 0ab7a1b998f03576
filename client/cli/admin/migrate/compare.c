/* Compares the files of an original and its copy; see listing.h. Nothing here sends a request. */
#include "client/cli/admin/migrate/listing.h"
#include "server/model/instances/id_ranges.h"

#include <endian.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

/* The backups of LXD and Incus have the IDs of the source's disk, and covey's have those that containers see. */
struct owner_maps {
    struct id_ranges current, snapshot;
    const char *name; /* a file of the snapshot whose map is loaded */
};

static void load_map(const struct item *item, const json_t *record, struct id_ranges *out)
{
    const char *key = item->kind == ITEM_INSTANCE ? "volatile.last_state.idmap" : "volatile.idmap.last";
    json_t *list = json_loads(json_text(json_object_get(record, "config"), key), 0, NULL);
    id_ranges_free(out);
    if (list != NULL && id_ranges_read(list, out, ERROR_IGNORED) != STATUS_OK) {
        id_ranges_free(out); /* the owners must then be equal */
    }
    json_decref(list);
}

static void select_snapshot(struct owner_maps *maps, const struct item *item, const json_t *snapshots, const char *name)
{
    const size_t len = strcspn(name, "/");
    if (maps->name != NULL && strncmp(maps->name, name, len + 1) == 0) {
        return;
    }
    const json_t *record = item->record;
    for (size_t i = 0; i < json_array_size(snapshots); i++) {
        const char *other = snapshot_name(json_array_get(snapshots, i));
        if (strlen(other) == len && strncmp(other, name, len) == 0) {
            record = json_array_get(snapshots, i);
        }
    }
    load_map(item, record, &maps->snapshot);
    maps->name = name;
}

/* LXD does not say which of the two maps a snapshot's files have. An ID outside the map has never been shifted. */
static bool is_same_owner(const struct owner_maps *maps, bool group, int64_t original, int64_t copy)
{
    const int64_t current = id_ranges_inside(&maps->current, group, original);
    const int64_t earlier = id_ranges_inside(&maps->snapshot, group, original);
    return copy == current || copy == earlier || (current < 0 && earlier < 0 && copy == original);
}

/* Either server writes UINT32_MAX for an ID that it cannot convert. */
static bool is_same_acl_id(const struct owner_maps *maps, bool group, bool inside, uint32_t original, uint32_t copy)
{
    if (inside) {
        return original == copy || original == UINT32_MAX;
    }
    return is_same_owner(maps, group, original, copy) ||
           (copy == UINT32_MAX && id_ranges_inside(&maps->current, group, original) < 0);
}

static bool is_same_acl(const struct owner_maps *maps, const struct listed_acl *original, const struct listed_acl *copy)
{
    enum { HEAD_BYTES = 4, NAMED_USER = 0x02, NAMED_GROUP = 0x08 };
    struct {
        uint16_t tag, permissions;
        uint32_t id;
    } old, new;
    bool same = original->size == copy->size;
    for (size_t at = HEAD_BYTES; same && at + sizeof old <= original->size; at += sizeof old) {
        memcpy(&old, original->value + at, sizeof old);
        memcpy(&new, copy->value + at, sizeof new);
        const uint16_t tag = le16toh(old.tag);
        same = old.tag == new.tag &&old.permissions == new.permissions &&
               ((tag != NAMED_USER && tag != NAMED_GROUP) ||
                is_same_acl_id(maps, tag == NAMED_GROUP, original->inside, le32toh(old.id), le32toh(new.id)));
    }
    return same;
}

static bool has_lost_attributes(const struct listed_file *original, const struct listed_file *copy)
{
    return !S_ISLNK(original->mode) && original->privileged_name != NULL && copy->privileged_name == NULL;
}

static const char *describe_attributes(const struct owner_maps *maps, const struct listed_file *original,
                                       const struct listed_file *copy)
{
    for (size_t i = 0; i < LISTED_ACLS; i++) {
        if (!is_same_acl(maps, &original->acls[i], &copy->acls[i])) {
            return "has another ACL";
        }
    }
    const bool same =
        original->attributes == copy->attributes &&
        (original->privileged_attributes == copy->privileged_attributes || has_lost_attributes(original, copy));
    return same ? NULL : "has other extended attributes";
}

/* Returns how two files differ, or NULL. */
static const char *describe_difference(const struct owner_maps *maps, const struct listed_file *original,
                                       const struct listed_file *copy)
{
    if ((original->mode & S_IFMT) != (copy->mode & S_IFMT)) {
        return "has another type";
    }
    if (memcmp(original->content, copy->content, sizeof copy->content) != 0 ||
        !str_eq(original->target, copy->target)) {
        return "has other content";
    }
    if (!is_same_owner(maps, false, original->uid, copy->uid) || !is_same_owner(maps, true, original->gid, copy->gid)) {
        return "has another owner";
    }
    if (!S_ISLNK(original->mode) && original->mode != copy->mode) {
        return "has other permissions";
    }
    if (S_ISREG(original->mode) && llabs(original->mtime_s - copy->mtime_s) > 1) { /* LXD rounds it */
        return "has another modification time";
    }
    if (S_ISREG(original->mode) && (original->first_name != NULL || copy->first_name != NULL) &&
        !str_eq(original->first_name, copy->first_name)) {
        return "has other hard links";
    }
    return S_ISLNK(original->mode) ? NULL : describe_attributes(maps, original, copy);
}

/* Only privileged containers receive device files. Those in /dev are hidden while a container runs. */
static const char *describe_absence(struct item *item, const struct listed_file *original)
{
    if (!S_ISCHR(original->mode) && !S_ISBLK(original->mode)) {
        return "is missing";
    }
    if (original->name[0] == '/' && !(item->kind == ITEM_INSTANCE && str_prefix(original->name, "/dev/"))) {
        item_remark(item, "The device file %s was not copied. Pass it in with a unix-char or unix-block device.",
                    original->name);
    }
    return NULL;
}

static void report(struct item *item, const char *name, const char *difference)
{
    const int len = (int)strcspn(name, "/");
    if (len == 0) {
        item_differ(item, "%s %s.", name, difference);
    } else {
        item_differ(item, "%s in the snapshot \"%.*s\" %s.", name + len, len, name, difference);
    }
}

/* One line stands for all such files, and replaces that of an earlier pass. */
static void report_lost_attributes(struct item *item, const struct listed_file *first, size_t count)
{
    char *text = xasprintf("has lost the attribute %s, which only the root disks of privileged containers keep "
                           "(%zu file%s with such attributes)",
                           first->privileged_name, count, count == 1 ? "" : "s");
    for (size_t i = 0; i < json_array_size(item->differences); i++) {
        if (json_array_get(item->differences, i) == item->attribute_loss) {
            json_array_remove(item->differences, i);
            break;
        }
    }
    report(item, first->name, text);
    item->attribute_loss = json_array_get(item->differences, json_array_size(item->differences) - 1);
    free(text);
}

size_t listing_compare(struct item *item, const struct listing *original, const struct listing *copy,
                       const json_t *snapshots, bool only_snapshots)
{
    struct owner_maps maps = {0};
    const struct listed_file *first_loss = NULL;
    size_t differences = 0, losses = 0;
    load_map(item, item->record, &maps.current);
    for (size_t i = 0, k = 0; i < original->count || k < copy->count;) {
        const int order = i == original->count ? 1
                          : k == copy->count   ? -1
                                               : strcmp(original->files[i].name, copy->files[k].name);
        const struct listed_file *old = order <= 0 ? &original->files[i++] : NULL;
        const struct listed_file *new = order >= 0 ? &copy->files[k++] : NULL;
        const char *name = old != NULL ? old->name : new->name, *difference = NULL;
        if (only_snapshots && name[0] == '/') {
            continue;
        }
        if (old != NULL && new != NULL) {
            select_snapshot(&maps, item, snapshots, name);
            difference = describe_difference(&maps, old, new);
            if (has_lost_attributes(old, new) && losses++ == 0) {
                first_loss = old;
            }
        } else if (!str_eq(strchr(name, '/'), "/")) { /* an empty instance may lack its root directory */
            difference = old != NULL ? describe_absence(item, old) : "exists only in the copy";
        }
        if (difference != NULL) {
            report(item, name, difference);
            differences++;
        }
    }
    if (first_loss != NULL) {
        report_lost_attributes(item, first_loss, losses);
    }
    id_ranges_free(&maps.current);
    id_ranges_free(&maps.snapshot);
    return differences;
}
