/* See tree_compare.h. */
#include "tree_compare.h"

#include "proto/core/cleanup.h"
#include "server/helpers/archive/entries.h"
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/statfs.h>
#include <unistd.h>
#include <uthash.h>

/* The first name of a file that has several in the later tree. */
struct first_link {
    uint64_t inode;
    uint64_t kept; /* the inode of the earlier tree that stands for it, or 0 if it was created */
    const char *path;
    UT_hash_handle hh;
};

/* An inode with several names in the earlier tree, which already stands for a file. */
struct kept_inode {
    uint64_t inode;
    UT_hash_handle hh;
};

/* What the earlier tree has under the name of a node. */
struct former {
    bool exists;
    struct stat st;
};

static int read_failed(const struct tree_comparison *in, struct error *err)
{
    return changes__read_failed(in->path, errno, err);
}

/* ---- steps ---- */

static int enter(struct tree_comparison *in, struct tree_node *directory, struct error *err)
{
    if (directory->entered || directory->parent == NULL) {
        return STATUS_OK;
    }
    directory->entered = true;
    return enter(in, directory->parent, err) == STATUS_OK ? in->steps->enter(in, directory, err) : (int)err->code;
}

/* Frees the name for another file, in a directory that has been entered. */
static int clear_name(struct tree_comparison *in, struct tree_node *node, const struct former *former,
                      struct error *err)
{
    close_descriptor(&node->before);
    node->before = -1;
    if (enter(in, node->parent, err) != STATUS_OK) {
        return (int)err->code;
    }
    return former->exists ? in->steps->remove(in, node, err) : STATUS_OK;
}

/* The host replaces its marker files at any time, also in a volume that is not in use. */
static int vanish_or_fail(struct tree_comparison *in, struct tree_node *node, const struct former *former,
                          struct error *err)
{
    const bool may_vanish =
        in->pass != TREE_ONLY_PASS || (node->parent->parent == NULL && helper__is_host_file(node->name));
    return may_vanish && helper__has_vanished(errno) ? clear_name(in, node, former, err) : read_failed(in, err);
}

/* ---- reading ---- */

static bool open_after(const struct tree_comparison *in, struct tree_node *node)
{
    node->after =
        changes__open_listed(node->parent->after, node->name, O_NOATIME, in->pass != TREE_FIRST_PASS, &node->st);
    return node->after >= 0;
}

static bool open_before(struct tree_node *node, struct former *former)
{
    node->before = changes__open_listed(node->parent->before, node->name, O_NOATIME, false, &former->st);
    return node->before >= 0;
}

/* `fd` is -1 for a file that cannot be opened. */
static bool read_metadata(struct tree_comparison *in, int parent, const char *name, int fd, const struct stat *st,
                          struct file_metadata *out)
{
    return (fd >= 0 || fchdir(parent) == 0) &&
           metadata__read((struct file_reference){fd, name}, st, false, &in->scratch, out);
}

static bool read_after(struct tree_comparison *in, struct tree_node *node)
{
    return read_metadata(in, node->parent != NULL ? node->parent->after : -1, node->name, node->after, &node->st,
                         &node->metadata);
}

static bool has_same_metadata(struct tree_comparison *in, const struct tree_node *node, const struct former *former)
{
    struct file_metadata metadata;
    return read_metadata(in, node->parent->before, node->name, node->before, &former->st, &metadata) &&
           metadata__equal(&metadata, &node->metadata);
}

/* Returns "" for a file that is no symbolic link, and NULL after a failure. */
static const char *read_target(struct tree_comparison *in, int parent, const char *name, const struct stat *st)
{
    if (!S_ISLNK(st->st_mode)) {
        return "";
    }
    char target[PATH_MAX];
    const ssize_t length = readlinkat(parent, name, target, sizeof target);
    if (length < 0 && errno == EINVAL) { /* it is no longer a link */
        errno = ENOENT;
    }
    return length >= 0 ? arena_strndup(&in->scratch, target, (size_t)length) : NULL;
}

/* ---- hard links ---- */

static struct first_link *find_first_link(const struct tree_comparison *in, const struct stat *st)
{
    const uint64_t inode = st->st_ino;
    struct first_link *found = NULL;
    if (st->st_nlink > 1) {
        HASH_FIND_BYHASHVALUE(hh, in->first_links, &inode, sizeof inode, (unsigned)inode, found);
    }
    return found;
}

static bool can_keep(const struct tree_comparison *in, const struct tree_node *node, const struct former *former)
{
    const uint64_t inode = former->st.st_ino;
    const struct kept_inode *taken = NULL;
    HASH_FIND_BYHASHVALUE(hh, in->kept_inodes, &inode, sizeof inode, (unsigned)inode, taken);
    return former->exists && taken == NULL && (former->st.st_mode & S_IFMT) == (node->st.st_mode & S_IFMT);
}

/* `kept` is NULL if the file was created. */
static void note_links(struct tree_comparison *in, const struct tree_node *node, const struct former *kept)
{
    if (node->st.st_nlink > 1) {
        struct first_link *first = arena_alloc(&in->names, sizeof *first);
        *first = (struct first_link){.inode = node->st.st_ino,
                                     .kept = kept != NULL ? kept->st.st_ino : 0,
                                     .path = arena_strdup(&in->names, in->path)};
        HASH_ADD_BYHASHVALUE(hh, in->first_links, inode, sizeof first->inode, (unsigned)first->inode, first);
    }
    if (kept != NULL && kept->st.st_nlink > 1) {
        struct kept_inode *taken = arena_alloc(&in->names, sizeof *taken);
        taken->inode = kept->st.st_ino;
        HASH_ADD_BYHASHVALUE(hh, in->kept_inodes, inode, sizeof taken->inode, (unsigned)taken->inode, taken);
    }
}

static int compare_link(struct tree_comparison *in, struct tree_node *node, const struct former *former,
                        const struct first_link *first, struct error *err)
{
    if (former->exists && former->st.st_ino == first->kept) {
        return STATUS_OK;
    }
    return clear_name(in, node, former, err) == STATUS_OK ? in->steps->link(in, node, first->path, err)
                                                          : (int)err->code;
}

/* ---- files ---- */

bool tree_is_provisional(const struct tree_comparison *in, const struct tree_node *node)
{
    struct stat now;
    return in->pass == TREE_FIRST_PASS && fstat(node->after, &now) == 0 &&
           !unchanged_is_settled(in->since, now.st_ctim);
}

/* A file that gets its first write during the exact comparison becomes provisional, and need not be cloned again. */
static bool find_diff(const struct tree_comparison *in, const struct tree_node *node, struct extent_diff *out)
{
    return (!tree_is_provisional(in, node) && extent_diff_find(node->before, node->after, in->block_bytes, out)) ||
           (tree_is_provisional(in, node) && extent_diff_guess(node->before, node->after, in->block_bytes, out));
}

static int compare_regular(struct tree_comparison *in, struct tree_node *node, struct former *former, struct error *err)
{
    AUTO(extent_diff_free) struct extent_diff diff = {0};
    node->compared_ns = unchanged_now_ns();
    if (!can_keep(in, node, former) || !open_before(node, former) || !find_diff(in, node, &diff)) {
        note_links(in, node, NULL);
        return clear_name(in, node, former, err) == STATUS_OK ? in->steps->regular(in, node, NULL, err)
                                                              : (int)err->code;
    }
    note_links(in, node, former);
    if (diff.count == 0 && former->st.st_size == node->st.st_size && has_same_metadata(in, node, former)) {
        return STATUS_OK;
    }
    return enter(in, node->parent, err) == STATUS_OK ? in->steps->regular(in, node, &diff, err) : (int)err->code;
}

static int compare_special(struct tree_comparison *in, struct tree_node *node, const struct former *former,
                           struct error *err)
{
    const char *target = read_target(in, node->parent->after, node->name, &node->st);
    if (target == NULL) {
        return vanish_or_fail(in, node, former, err);
    }
    if (can_keep(in, node, former) && former->st.st_rdev == node->st.st_rdev &&
        str_eq(read_target(in, node->parent->before, node->name, &former->st), target) &&
        has_same_metadata(in, node, former)) {
        note_links(in, node, former);
        return STATUS_OK;
    }
    note_links(in, node, NULL);
    return clear_name(in, node, former, err) == STATUS_OK ? in->steps->special(in, node, target, err) : (int)err->code;
}

static int compare_file(struct tree_comparison *in, struct tree_node *node, struct former *former, struct error *err)
{
    if (S_ISREG(node->st.st_mode) && !open_after(in, node)) {
        return vanish_or_fail(in, node, former, err);
    }
    const struct first_link *first = find_first_link(in, &node->st);
    if (first != NULL) {
        return compare_link(in, node, former, first, err);
    }
    if (!read_after(in, node)) {
        return vanish_or_fail(in, node, former, err);
    }
    return node->after >= 0 ? compare_regular(in, node, former, err) : compare_special(in, node, former, err);
}

/* ---- directories ---- */

static int compare_entries(struct tree_comparison *in, struct tree_node *directory, bool existed, struct error *err);

/* A rename alters no change times below a directory, and an exchange of two names may alter only their parent's. */
static int compare_directory(struct tree_comparison *in, struct tree_node *node, struct former *former,
                             struct error *err)
{
    if (!open_after(in, node)) {
        return vanish_or_fail(in, node, former, err);
    }
    const bool existed = former->exists && S_ISDIR(former->st.st_mode);
    if (existed && !open_before(node, former)) {
        return read_failed(in, err);
    }
    if (!existed && (clear_name(in, node, former, err) != STATUS_OK || enter(in, node, err) != STATUS_OK)) {
        return (int)err->code;
    }
    node->may_be_new = node->parent->may_be_new || !unchanged_is_settled(in->since, node->st.st_ctim);
    if (compare_entries(in, node, existed, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!read_after(in, node) && (in->pass == TREE_ONLY_PASS || !helper__has_vanished(errno))) {
        return read_failed(in, err);
    }
    if (!node->entered && has_same_metadata(in, node, former)) {
        return STATUS_OK;
    }
    return enter(in, node, err) == STATUS_OK ? in->steps->leave(in, node, err) : (int)err->code;
}

/* The first pass has then found this file under this path. The other names of a file need the record of its first. */
static bool is_done(const struct tree_comparison *in, const struct tree_node *node)
{
    return in->pass == TREE_LAST_PASS && !node->parent->may_be_new && !S_ISDIR(node->st.st_mode) &&
           node->st.st_nlink == 1 && unchanged_is_settled(in->since, node->st.st_ctim);
}

static int compare_node(struct tree_comparison *in, struct tree_node *node, bool was_there, struct error *err)
{
    struct former former = {.exists = was_there};
    if (fstatat(node->parent->after, node->name, &node->st, AT_SYMLINK_NOFOLLOW) < 0) {
        return vanish_or_fail(in, node, &former, err);
    }
    if (was_there && is_done(in, node)) {
        return STATUS_OK;
    }
    if (was_there && fstatat(node->parent->before, node->name, &former.st, AT_SYMLINK_NOFOLLOW) < 0) {
        return read_failed(in, err);
    }
    return S_ISDIR(node->st.st_mode) ? compare_directory(in, node, &former, err) : compare_file(in, node, &former, err);
}

enum presence { ONLY_BEFORE, ONLY_AFTER, IN_BOTH };

static int compare_name(struct tree_comparison *in, struct tree_node *directory, const char *name,
                        enum presence presence, struct error *err)
{
    struct tree_node node = {.parent = directory, .name = name, .after = -1, .before = -1};
    const size_t length = strlen(in->path);
    if (changes__extend_path(in->path, name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = presence == ONLY_BEFORE ? clear_name(in, &node, &(struct former){.exists = true}, err)
                                               : compare_node(in, &node, presence == IN_BOTH, err);
    close_descriptor(&node.after);
    close_descriptor(&node.before);
    arena_clear(&in->scratch);
    in->path[length] = '\0';
    return status;
}

static int compare_entries(struct tree_comparison *in, struct tree_node *directory, bool existed, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct directory_names old = {0}, new = {0};
    if ((existed && !changes__list(directory->before, in->path, in->scope, &arena, &old)) ||
        !changes__list(directory->after, in->path, in->scope, &arena, &new)) {
        return read_failed(in, err);
    }
    for (size_t i = 0, k = 0; i < old.count || k < new.count;) {
        const int order = i == old.count ? 1 : k == new.count ? -1 : strcmp(old.names[i], new.names[k]);
        const enum presence presence = order == 0 ? IN_BOTH : order < 0 ? ONLY_BEFORE : ONLY_AFTER;
        if (compare_name(in, directory, order < 0 ? old.names[i] : new.names[k], presence, err) != STATUS_OK) {
            return (int)err->code;
        }
        i += order <= 0;
        k += order >= 0;
    }
    return STATUS_OK;
}

int tree_compare(struct tree_comparison *in, int before, int after, struct tree_node *top, struct error *err)
{
    struct statfs fs;
    *top = (struct tree_node){.name = "", .before = before, .after = after};
    arena_init(&in->names);
    arena_init(&in->scratch);
    if (fstatfs(after, &fs) < 0 || fstat(after, &top->st) < 0) {
        return read_failed(in, err);
    }
    in->block_bytes = (uint64_t)fs.f_bsize;
    if (compare_entries(in, top, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_after(in, top) ? STATUS_OK : read_failed(in, err);
}
