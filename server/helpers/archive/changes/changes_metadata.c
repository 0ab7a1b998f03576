/* The owner, mode, flags, times and extended attributes of a file in a pass (changes.h). Runs in a confined child, so
 * IDs, ACLs and capabilities appear as the container knows them. */
#include "changes.h"

#include "server/helpers/archive/entries.h"
#include "server/model/storage/file_attributes.h"
#include "server/model/storage/file_flags.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/limits.h>
#include <string.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { FLAGS_SHIFT = 32 };       /* the flags share a number with the mode, above its bits */
enum { KEEPS_HIDDEN = 1 << 16 }; /* in that number too, above the file's type */

static char attribute_value[XATTR_SIZE_MAX];

static void add_attribute(struct file_metadata *to, const char *name, size_t size, struct arena *arena)
{
    void *value = arena_alloc(arena, size + 1);
    to->attributes = arena_grow(arena, to->attributes, to->attribute_count, sizeof *to->attributes);
    to->attributes[to->attribute_count++] =
        (struct file_attribute){arena_strdup(arena, name), memcpy(value, attribute_value, size), size};
}

static bool read_attribute(struct file_reference file, const char *name, struct arena *arena, struct file_metadata *to)
{
    ssize_t size = 0;
    if (attribute_is_hidden(name) && broker__handles(name)) {
        size = broker__get(file, name, attribute_value, sizeof attribute_value);
    } else {
        size = file.fd >= 0 ? fgetxattr(file.fd, name, attribute_value, sizeof attribute_value)
                            : lgetxattr(file.name, name, attribute_value, sizeof attribute_value);
    }
    if (size >= 0) {
        add_attribute(to, name, (size_t)size, arena);
    }
    return size >= 0 || errno == ENODATA; /* removed meanwhile */
}

bool metadata__read(struct file_reference file, const struct stat *st, bool with_hidden, struct arena *arena,
                    struct file_metadata *out)
{
    static char names[2 * XATTR_LIST_MAX];
    *out = (struct file_metadata){
        .mode = st->st_mode, .uid = st->st_uid, .gid = st->st_gid, .times = {st->st_atim, st->st_mtim}};
    out->flags = file.fd >= 0 ? file_flags_get(file.fd) : 0;
    ssize_t length = file.fd >= 0 ? flistxattr(file.fd, NULL, 0) : llistxattr(file.name, NULL, 0);
    if (length > 0) { /* most files have none, and the kernel allocates a buffer of the given size */
        length =
            file.fd >= 0 ? flistxattr(file.fd, names, XATTR_LIST_MAX) : llistxattr(file.name, names, XATTR_LIST_MAX);
    }
    if (length < 0) {
        return errno == ENOTSUP;
    }
    const ssize_t hidden = with_hidden ? broker__list(file, names + length, XATTR_LIST_MAX) : 0;
    if (hidden < 0) {
        return false;
    }
    for (const char *name = names; name < names + length + hidden; name += strlen(name) + 1) {
        if (helper__is_portable_attribute(name, true, true) && !attribute_is_acl_alias(name) &&
            !read_attribute(file, name, arena, out)) {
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

static bool has_attribute(const struct file_metadata *in, const struct file_attribute *one)
{
    const struct file_attribute *present = find_attribute(in, one->name);
    return present != NULL && present->size == one->size && memcmp(present->value, one->value, one->size) == 0;
}

bool metadata__equal(const struct file_metadata *a, const struct file_metadata *b)
{
    bool equal = a->mode == b->mode && a->uid == b->uid && a->gid == b->gid && a->flags == b->flags &&
                 a->times[1].tv_sec == b->times[1].tv_sec && a->times[1].tv_nsec == b->times[1].tv_nsec &&
                 a->attribute_count == b->attribute_count;
    for (size_t i = 0; i < a->attribute_count && equal; i++) {
        equal = has_attribute(b, &a->attributes[i]);
    }
    return equal;
}

/* Also removes what a new file has inherited from its directory. */
static int apply_attributes(const struct metadata_target *target, const struct file_metadata *now,
                            const struct file_metadata *wanted, struct error *err)
{
    for (size_t i = 0; i < now->attribute_count; i++) {
        const char *name = now->attributes[i].name;
        if (find_attribute(wanted, name) == NULL && broker__remove(target->file, name) < 0) {
            return error_errno(err, errno, "Failed to remove the attribute %.255s of \"%.200s\"", name, target->path);
        }
    }
    for (size_t i = 0; i < wanted->attribute_count; i++) {
        const struct file_attribute *one = &wanted->attributes[i];
        if (!helper__is_portable_attribute(one->name, true, target->btrfs) || attribute_is_acl_alias(one->name) ||
            has_attribute(now, one)) {
            continue;
        }
        if (broker__set(target->file, one->name, one->value, one->size) < 0) {
            return error_errno(err, errno, "Failed to set the attribute %.255s of \"%.200s\"", one->name, target->path);
        }
    }
    return STATUS_OK;
}

static bool apply_mode_and_times(struct file_reference file, const struct stat *st, bool other_owner,
                                 const struct file_metadata *wanted)
{
    const mode_t mode = wanted->mode & ALLPERMS;
    if (!S_ISLNK(st->st_mode) && (other_owner || wanted->attribute_count > 0 || (st->st_mode & ALLPERMS) != mode) &&
        (file.fd >= 0 ? fchmod(file.fd, mode) : chmod(file.name, mode)) < 0) {
        return false;
    }
    if (st->st_mtim.tv_sec == wanted->times[1].tv_sec && st->st_mtim.tv_nsec == wanted->times[1].tv_nsec) {
        return true;
    }
    return (file.fd >= 0 ? futimens(file.fd, wanted->times)
                         : utimensat(AT_FDCWD, file.name, wanted->times, AT_SYMLINK_NOFOLLOW)) == 0;
}

static int update_failed(const struct metadata_target *target, struct error *err)
{
    return error_errno(err, errno, "Failed to update \"%.200s\"", target->path);
}

/* The order matters: a new owner clears capabilities and set-ID bits, an ACL changes the mode, and flags can lock the
 * file. */
int metadata__apply(struct metadata_target target, const struct file_metadata *wanted, struct arena *arena,
                    struct error *err)
{
    const struct file_reference file = target.file;
    struct stat st;
    struct file_metadata now;
    if ((file.fd >= 0 ? fstat(file.fd, &st) : lstat(file.name, &st)) < 0) {
        return update_failed(&target, err);
    }
    enum { UNMAPPED_ID = 65534 }; /* how the host's root appears; see helper__is_nfs() */
    const bool other_owner = st.st_uid != wanted->uid || st.st_gid != wanted->gid || st.st_uid == UNMAPPED_ID;
    if (other_owner &&
        (file.fd >= 0 ? fchown(file.fd, wanted->uid, wanted->gid) : lchown(file.name, wanted->uid, wanted->gid)) < 0) {
        return update_failed(&target, err);
    }
    if (!metadata__read(file, &st, target.with_hidden, arena, &now)) {
        return update_failed(&target, err);
    }
    if (apply_attributes(&target, &now, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!apply_mode_and_times(file, &st, other_owner, wanted)) {
        return update_failed(&target, err);
    }
    if (file.fd < 0 || now.flags == wanted->flags) {
        return STATUS_OK;
    }
    if (!broker__set_flags(file.fd, wanted->flags)) {
        return error_errno(err, errno, "Failed to set the chattr flags of \"%.200s\"", target.path);
    }
    return helper__check_flags(file.fd, wanted->flags, target.path, err);
}

void metadata__put(FILE *out, const struct file_metadata *metadata)
{
    changes__put_number(out, metadata->mode | (metadata->keeps_hidden ? KEEPS_HIDDEN : 0U) |
                                 (uint64_t)metadata->flags << FLAGS_SHIFT);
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
    *out = (struct file_metadata){.mode = (mode_t)mode & ~(mode_t)KEEPS_HIDDEN,
                                  .flags = (unsigned)(mode >> FLAGS_SHIFT),
                                  .keeps_hidden = (mode & KEEPS_HIDDEN) != 0};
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
