/* Decides which extended attributes and flags of a file are packed or restored. */
#include "entries.h"
#include "server/helpers/common/confine.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/file_flags.h"
#include "server/model/storage/omissions.h"
#include <fcntl.h>
#include <linux/limits.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

bool helper__is_portable_attribute(const char *name, bool trusted, bool btrfs)
{
    if (str_prefix(name, "btrfs.")) {
        return btrfs;
    }
    return !attribute_is_host_label(name) && (trusted || !attribute_needs_privilege(name));
}

/* Moves the attributes for which `leaves` is true to a new entry, and returns that, or NULL if there are none. */
static struct archive_entry *take_attributes(struct archive_entry *entry, bool (*leaves)(const char *name, void *ud),
                                             void *ud)
{
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    bool has_any = false;
    archive_entry_xattr_reset(entry);
    while (!has_any && archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        has_any = leaves(name, ud);
    }
    if (!has_any) {
        return NULL;
    }
    struct archive_entry *all = archive_entry_clone(entry), *taken = archive_entry_new();
    if (all == NULL || taken == NULL) {
        core_oom();
    }
    archive_entry_xattr_clear(entry); /* libarchive cannot remove a single attribute */
    archive_entry_xattr_reset(all);
    while (archive_entry_xattr_next(all, &name, &value, &size) == ARCHIVE_OK) {
        archive_entry_xattr_add_entry(leaves(name, ud) ? taken : entry, name, value, size);
    }
    archive_entry_free(all);
    return taken;
}

static bool is_encoded(const char *name, void *ud)
{
    return attribute_is_encoded(name);
}

void helper__decode_attributes(struct archive_entry *entry)
{
    struct archive_entry *encoded = take_attributes(entry, is_encoded, NULL);
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    if (encoded == NULL) {
        return;
    }
    archive_entry_xattr_reset(encoded);
    while (archive_entry_xattr_next(encoded, &name, &value, &size) == ARCHIVE_OK) {
        char *decoded = attribute_decode(name);
        archive_entry_xattr_add_entry(entry, decoded, value, size);
        free(decoded);
    }
    archive_entry_free(encoded);
}

struct attribute_filter {
    bool trusted, btrfs;
    unsigned omitted;
};

static bool is_filtered(const char *name, void *ud)
{
    struct attribute_filter *filter = ud;
    if (helper__is_portable_attribute(name, filter->trusted, filter->btrfs) && !attribute_is_acl_alias(name)) {
        return false;
    }
    filter->omitted |= attribute_is_host_label(name) ? OMITTED_LABELS : 0;
    filter->omitted |= attribute_is_privileged(name) ? OMITTED_ATTRIBUTES : 0;
    return true;
}

unsigned helper__filter_attributes(struct archive_entry *entry, bool trusted, bool btrfs)
{
    struct attribute_filter filter = {.trusted = trusted, .btrfs = btrfs};
    archive_entry_free(take_attributes(entry, is_filtered, &filter));
    return filter.omitted;
}

bool helper__add_hidden_attributes(struct archive_entry *entry, struct file_reference file)
{
    static char names[XATTR_LIST_MAX], value[XATTR_SIZE_MAX];
    const ssize_t length = broker__list(file, names, sizeof names);
    for (ssize_t at = 0; at < length; at += (ssize_t)strlen(names + at) + 1) {
        const ssize_t size = broker__get(file, names + at, value, sizeof value);
        if (size >= 0) {
            archive_entry_xattr_add_entry(entry, names + at, value, (size_t)size);
        } else if (errno != ENODATA) { /* removed meanwhile */
            return false;
        }
    }
    return length >= 0;
}

static bool needs_broker(const char *name, void *ud)
{
    return broker__handles(name);
}

struct archive_entry *helper__split_attributes(struct archive_entry *entry)
{
    return take_attributes(entry, needs_broker, NULL);
}

int helper__set_split_attributes(struct archive_entry *split, const char *path, unsigned *omitted, struct error *err)
{
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    int status = STATUS_OK;
    archive_entry_xattr_reset(split);
    while (status == STATUS_OK && archive_entry_xattr_next(split, &name, &value, &size) == ARCHIVE_OK) {
        if (broker__set((struct file_reference){-1, path}, name, value, size) == 0) {
            continue;
        }
        if (omitted != NULL && (errno == EPERM || errno == EOPNOTSUPP)) {
            *omitted |= OMITTED_ATTRIBUTES;
        } else {
            status = error_errno(err, errno, "Failed to set the attribute %.255s of \"%.200s\"", name, path);
        }
    }
    archive_entry_free(split);
    return status;
}

struct flagged_file {
    struct flagged_file *next;
    char *path;
    unsigned flags;
};

void helper__flags_defer(struct deferred_flags *list, struct archive_entry *entry)
{
    unsigned long set = 0, clear = 0;
    archive_entry_fflags(entry, &set, &clear);
    const unsigned flags = (unsigned)set & FILE_FLAGS_KEPT & ~(list->locks ? 0U : FILE_FLAGS_LOCKS);
    if (flags != (set & FILE_FLAGS_KEPT)) {
        list->omitted |= OMITTED_FLAGS;
    }
    if (flags != 0) {
        struct flagged_file *file = xmalloc(sizeof *file);
        *file = (struct flagged_file){list->first, xstrdup(archive_entry_pathname(entry)), flags};
        list->first = file;
    }
}

int helper__check_flags(int fd, unsigned wanted, const char *path, struct error *err)
{
    const unsigned lost = wanted & FILE_FLAGS_REQUIRED & ~file_flags_get(fd);
    if (lost == 0) {
        return STATUS_OK;
    }
    const char letter = (lost & FS_IMMUTABLE_FL) != 0 ? 'i'
                        : (lost & FS_APPEND_FL) != 0  ? 'a'
                        : (lost & FS_SYNC_FL) != 0    ? 'S'
                                                      : 'D';
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "The destination's file system cannot store the flag +%c of \"%.200s\"; choose another pool, or "
                     "remove the flag with \"chattr -%c\"",
                     letter, path, letter);
}

static int set_flags(struct deferred_flags *list, const struct flagged_file *file, struct error *err)
{
    struct stat st;
    if (lstat(file->path, &st) < 0 || !(S_ISREG(st.st_mode) || S_ISDIR(st.st_mode))) {
        return STATUS_OK; /* the entry was left out, or a later one has replaced it */
    }
    const int fd = helper__open_within(AT_FDCWD, file->path, O_RDONLY, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    int status = fd >= 0 && (broker__set_flags(fd, file->flags) || (list->may_omit && errno == EPERM))
                     ? STATUS_OK
                     : error_errno(err, errno, "Failed to set the chattr flags of \"%.200s\"", file->path);
    if (status == STATUS_OK && list->is_exact) {
        status = helper__check_flags(fd, file->flags, file->path, err);
    }
    if (fd >= 0) {
        list->omitted |= (file->flags & ~file_flags_get(fd)) != 0 ? OMITTED_FLAGS : 0;
        close(fd);
    }
    return status;
}

int helper__flags_finish(struct deferred_flags *list, bool complete, struct error *err)
{
    int status = STATUS_OK;
    while (list->first != NULL) {
        struct flagged_file *file = list->first;
        list->first = file->next;
        if (complete && status == STATUS_OK) {
            status = set_flags(list, file, err);
        }
        free(file->path);
        free(file);
    }
    return status;
}
