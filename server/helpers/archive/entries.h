/* Converts between the files of a volume and the entries of an archive. */
#ifndef COVEY_HELPERS_ARCHIVE_ENTRIES_H
#define COVEY_HELPERS_ARCHIVE_ENTRIES_H

#include "server/helpers/common/broker.h"
#include "server/helpers/common/command.h"
#include "server/helpers/common/portable_files.h"
#include <archive.h>
#include <archive_entry.h>

/* ---- unpack.c ---- */
/* Whether an entry belongs in an instance's volume. Its root and its metadata do; the host's marker files do not. */
bool helper__belongs(const char *path);
bool helper__in_rootfs(const char *path);

/* Whether the entry is a device node that only a privileged container can have. */
static inline bool helper__is_device(struct archive_entry *entry)
{
    return !archive_entry_hardlink(entry) &&
           helper__is_device_node(archive_entry_filetype(entry), archive_entry_rdev(entry));
}

/* ---- attributes.c ---- */
/* Applies attribute_decode() to the names in an entry of a backup or an image. */
void helper__decode_attributes(struct archive_entry *entry);
/* Removes the extended attributes that the target cannot or must not have, and returns these omissions
 * (omissions.h). `trusted` keeps those that only the host's root can set, and `btrfs` keeps the properties
 * of btrfs. */
unsigned helper__filter_attributes(struct archive_entry *entry, bool trusted, bool btrfs);
bool helper__is_portable_attribute(const char *name, bool trusted, bool btrfs);
/* Adds the attributes that only the broker can see (broker.h). Returns false and sets errno after a failure. */
bool helper__add_hidden_attributes(struct archive_entry *entry, struct file_reference file);
/* Removes the attributes that only the broker can set, and returns them in a new entry, or NULL if there are none. */
struct archive_entry *helper__split_attributes(struct archive_entry *entry);
/* Sets those attributes, once the file exists. Takes `split`. With `omitted`, a host that is itself unprivileged leaves
 * them out instead of failing. */
int helper__set_split_attributes(struct archive_entry *split, const char *path, unsigned *omitted, struct error *err);
/* The flags of chattr are set after the last file, because new files would inherit those of their directory. */
struct deferred_flags {
    bool locks;       /* also set FILE_FLAGS_LOCKS */
    bool may_omit;    /* as `omitted` above */
    bool is_exact;    /* the volume comes from this cluster; see helper__check_flags() */
    unsigned omitted; /* the result */
    struct flagged_file *first;
};
/* Fails if the open file lacks one of FILE_FLAGS_REQUIRED in `wanted`, because its file system has no such flag. */
int helper__check_flags(int fd, unsigned wanted, const char *path, struct error *err);
void helper__flags_defer(struct deferred_flags *list, struct archive_entry *entry);
/* Sets the flags if the volume is `complete`, and frees the list. */
int helper__flags_finish(struct deferred_flags *list, bool complete, struct error *err);

/* ---- tree_walk.c ---- */
/* `entry` is named "." or "./PATH". `file` is open for reading if it is a regular file, and -1 otherwise. Both are
 * borrowed. */
typedef int (*helper_visitor)(void *ud, struct archive_entry *entry, int file, struct error *err);
/* Visits the working directory and everything below it, parents first, and skips files that vanish meanwhile. `volume`
 * means that it is the top directory of a volume, whose marker files and backup.yaml are left out. */
int helper__walk_tree(bool volume, helper_visitor visit, void *ud, struct error *err);
/* The same for a volume, without its disk. */
int helper__walk_beside_disk(helper_visitor visit, void *ud, struct error *err);
/* Whether this errno means that a file was deleted, or replaced by one of another type, since it was listed. */
bool helper__has_vanished(int why);

/* ---- subvolumes.c ---- */
/* Whether the open directory with this inode number is a btrfs subvolume. */
bool helper__is_subvolume(int directory, uint64_t inode, bool *read_only);
/* These two return false and set errno after a failure. */
bool helper__subvolume_create(int parent, const char *name);
bool helper__subvolume_lock(int subvolume); /* makes it read-only */
struct subvolumes {
    char **paths; /* owned */
    size_t count;
};
/* Marks the entry if it is a btrfs subvolume. Call it before the entry is written. */
void helper__subvolume_mark(struct archive_entry *entry);
/* Creates a marked entry as a subvolume if the file system can, and adds read-only ones to `closed`. */
void helper__subvolume_make(struct archive_entry *entry, const char *path, struct subvolumes *closed);
/* Call this after the last file. Makes those subvolumes read-only if the volume is `complete`, and frees the list. */
int helper__subvolumes_close(struct subvolumes *closed, bool complete, struct error *err);

#endif
