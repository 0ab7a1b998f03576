/* Decides which extended attributes and flags of a file are packed or restored. */
#include "entries.h"
#include "server/helpers/common/confine.h"
#include "server/model/file_attributes.h"
#include "server/model/file_flags.h"
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct attribute {
    char *name;
    void *value;
    size_t size;
};

bool helper__is_portable_attribute(const char *name, bool trusted, bool btrfs)
{
    if (str_prefix(name, "btrfs.")) {
        return btrfs;
    }
    return !attribute_is_host_label(name) && (trusted || !attribute_needs_privilege(name));
}

void helper__filter_attributes(struct archive_entry *entry, bool trusted, bool btrfs)
{
    const int count = archive_entry_xattr_reset(entry);
    if (count == 0) {
        return;
    }
    struct attribute *list = xcalloc((size_t)count, sizeof *list);
    const char *name = NULL;
    const void *value = NULL;
    size_t size = 0;
    int kept = 0;
    while (archive_entry_xattr_next(entry, &name, &value, &size) == ARCHIVE_OK) {
        if (helper__is_portable_attribute(name, trusted, btrfs)) {
            list[kept] = (struct attribute){xstrdup(name), xmalloc(size + 1), size};
            memcpy(list[kept++].value, value, size);
        }
    }
    if (kept < count) {
        archive_entry_xattr_clear(entry); /* libarchive cannot remove a single attribute */
    }
    for (int i = 0; i < kept; i++) {
        if (kept < count) {
            archive_entry_xattr_add_entry(entry, list[i].name, list[i].value, list[i].size);
        }
        free(list[i].name);
        free(list[i].value);
    }
    free(list);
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
    if ((set & FILE_FLAGS_KEPT) != 0) {
        struct flagged_file *file = xmalloc(sizeof *file);
        *file = (struct flagged_file){list->first, xstrdup(archive_entry_pathname(entry)), set & FILE_FLAGS_KEPT};
        list->first = file;
    }
}

static int set_flags(const struct flagged_file *file, struct error *err)
{
    struct stat st;
    if (lstat(file->path, &st) < 0 || !(S_ISREG(st.st_mode) || S_ISDIR(st.st_mode))) {
        return STATUS_OK; /* the entry was left out, or a later one has replaced it */
    }
    const int fd = helper__open_within(AT_FDCWD, file->path, O_RDONLY, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    const int status = fd >= 0 && file_flags_set(fd, file->flags)
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to set the flags of \"%.200s\"", file->path);
    if (fd >= 0) {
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
            status = set_flags(file, err);
        }
        free(file->path);
        free(file);
    }
    return status;
}
