/* The owner, mode, flags, times and extended attributes of a file in a pass (changes.h). Runs in a confined child, so
 * IDs, ACLs and capabilities appear as the container knows them. */
#include "changes.h"

#include "entries.h"
#include "server/model/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { FLAGS_SHIFT = 32 }; /* the flags share a number with the mode, above the bits that version 0.2 reads */

static char attribute_value[XATTR_SIZE_MAX];

static void add_attribute(struct file_metadata *to, const char *name, size_t size, struct arena *arena)
{
    void *value = arena_alloc(arena, size + 1);
    to->attributes = arena_grow(arena, to->attributes, to->attribute_count, sizeof *to->attributes);
    to->attributes[to->attribute_count++] =
        (struct file_attribute){arena_strdup(arena, name), memcpy(value, attribute_value, size), size};
}

bool metadata__read(struct file_reference file, const struct stat *st, struct arena *arena, struct file_metadata *out)
{
    static char names[XATTR_LIST_MAX];
    *out = (struct file_metadata){
        .mode = st->st_mode, .uid = st->st_uid, .gid = st->st_gid, .times = {st->st_atim, st->st_mtim}};
    out->flags = file.fd >= 0 ? file_flags_get(file.fd) : 0;
    ssize_t length = file.fd >= 0 ? flistxattr(file.fd, NULL, 0) : llistxattr(file.name, NULL, 0);
    if (length > 0) { /* most files have none, and the kernel allocates a buffer of the given size */
        length = file.fd >= 0 ? flistxattr(file.fd, names, sizeof names) : llistxattr(file.name, names, sizeof names);
    }
    if (length < 0) {
        return errno == ENOTSUP;
    }
    for (const char *name = names; name < names + length; name += strlen(name) + 1) {
        /* XFS lists each ACL again under this prefix, and removing that name would remove the ACL. */
        if (!helper__is_portable_attribute(name, true, true) || str_prefix(name, "trusted.SGI_ACL_")) {
            continue;
        }
        const ssize_t size = file.fd >= 0 ? fgetxattr(file.fd, name, attribute_value, sizeof attribute_value)
                                          : lgetxattr(file.name, name, attribute_value, sizeof attribute_value);
        if (size >= 0) {
            add_attribute(out, name, (size_t)size, arena);
        } else if (errno != ENODATA) { /* removed meanwhile */
            return false;
        }
    }
    return true;
}

static const struct file_attribute *find_attribute(const struct file_metadata *in, const char *name)
{
    for (size_t i = 0; i < in->attribute_count; i++) {
        if (str_eq(in->attributes[i].name, name)) {
            return &in->attributes[i];
        }
    }
    return NULL;
}

/* Also removes what a new file has inherited from its directory. */
static bool apply_attributes(struct file_reference file, const struct file_metadata *now,
                             const struct file_metadata *wanted, bool btrfs)
{
    for (size_t i = 0; i < now->attribute_count; i++) {
        const char *name = now->attributes[i].name;
        if (find_attribute(wanted, name) == NULL &&
            (file.fd >= 0 ? fremovexattr(file.fd, name) : lremovexattr(file.name, name)) < 0) {
            return false;
        }
    }
    for (size_t i = 0; i < wanted->attribute_count; i++) {
        const struct file_attribute *one = &wanted->attributes[i], *present = find_attribute(now, one->name);
        if (!helper__is_portable_attribute(one->name, true, btrfs) ||
            (present != NULL && present->size == one->size && memcmp(present->value, one->value, one->size) == 0)) {
            continue;
        }
        if ((file.fd >= 0 ? fsetxattr(file.fd, one->name, one->value, one->size, 0)
                          : lsetxattr(file.name, one->name, one->value, one->size, 0)) < 0) {
            return false;
        }
    }
    return true;
}

/* The order matters: a new owner clears capabilities and set-ID bits, and an ACL changes the mode. */
bool metadata__apply(struct file_reference file, const struct file_metadata *wanted, bool btrfs, struct arena *arena)
{
    struct stat st;
    struct file_metadata now;
    if ((file.fd >= 0 ? fstat(file.fd, &st) : lstat(file.name, &st)) < 0) {
        return false;
    }
    const bool other_owner = st.st_uid != wanted->uid || st.st_gid != wanted->gid;
    if (other_owner &&
        (file.fd >= 0 ? fchown(file.fd, wanted->uid, wanted->gid) : lchown(file.name, wanted->uid, wanted->gid)) < 0) {
        return false;
    }
    if (!metadata__read(file, &st, arena, &now) || !apply_attributes(file, &now, wanted, btrfs) ||
        (file.fd >= 0 && now.flags != wanted->flags && !file_flags_set(file.fd, wanted->flags))) {
        return false;
    }
    const mode_t mode = wanted->mode & ALLPERMS;
    if (!S_ISLNK(st.st_mode) && (other_owner || wanted->attribute_count > 0 || (st.st_mode & ALLPERMS) != mode) &&
        (file.fd >= 0 ? fchmod(file.fd, mode) : chmod(file.name, mode)) < 0) {
        return false;
    }
    if (st.st_mtim.tv_sec == wanted->times[1].tv_sec && st.st_mtim.tv_nsec == wanted->times[1].tv_nsec) {
        return true;
    }
    return (file.fd >= 0 ? futimens(file.fd, wanted->times)
                         : utimensat(AT_FDCWD, file.name, wanted->times, AT_SYMLINK_NOFOLLOW)) == 0;
}

void metadata__put(FILE *out, const struct file_metadata *metadata)
{
    changes__put_number(out, metadata->mode | (uint64_t)metadata->flags << FLAGS_SHIFT);
    changes__put_number(out, metadata->uid);
    changes__put_number(out, metadata->gid);
    for (size_t i = 0; i < 2; i++) {
        changes__put_number(out, (uint64_t)metadata->times[i].tv_sec);
        changes__put_number(out, (uint64_t)metadata->times[i].tv_nsec);
    }
    changes__put_number(out, metadata->attribute_count);
    for (size_t i = 0; i < metadata->attribute_count; i++) {
        changes__put_text(out, metadata->attributes[i].name);
        changes__put_bytes(out, metadata->attributes[i].value, metadata->attributes[i].size);
    }
}

bool metadata__get(FILE *in, struct arena *arena, struct file_metadata *out)
{
    const uint64_t mode = changes__get_number(in);
    *out = (struct file_metadata){.mode = (mode_t)mode, .flags = (unsigned)(mode >> FLAGS_SHIFT)};
    out->uid = (uid_t)changes__get_number(in);
    out->gid = (gid_t)changes__get_number(in);
    for (size_t i = 0; i < 2; i++) {
        out->times[i].tv_sec = (time_t)changes__get_number(in);
        out->times[i].tv_nsec = (long)changes__get_number(in);
    }
    for (uint64_t left = changes__get_number(in); left > 0; left--) {
        char name[XATTR_NAME_MAX + 1];
        size_t size = 0;
        if (!changes__get_text(in, name, sizeof name) ||
            !changes__get_bytes(in, attribute_value, sizeof attribute_value, &size)) {
            return false;
        }
        add_attribute(out, name, size, arena);
    }
    return !feof(in) && !ferror(in);
}
