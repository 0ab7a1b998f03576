/* `clone-tree`: makes a directory equal to a volume of the same file system, with clones of its files. What is equal
 * already stays, so an earlier clone is updated with few writes. Runs in a confined child, whose root is the clone. */
#include "proto/core/cleanup.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/model/storage/file_flags.h"
#include "tree_compare.h"
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum { OPEN_DIRECTORY = O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_NOATIME | O_CLOEXEC };
enum { BRIEF_CLONE_BYTES = 2 << 20 }; /* however fragmented they are */

struct cloning {
    struct confined to;
    int volume;
    struct tree_comparison comparison;
};

static int write_failed(const struct tree_comparison *in, struct error *err)
{
    return error_errno(err, errno, "Failed to clone \"%.200s\"", in->path);
}

static int set_metadata(struct tree_comparison *in, const struct tree_node *node, int fd, struct error *err)
{
    const struct metadata_target target = {.file = {fd, node->name}, .path = in->path};
    return metadata__apply(target, &node->metadata, &in->scratch, err);
}

static int enter_directory(struct tree_comparison *in, struct tree_node *directory, struct error *err)
{
    if (directory->before >= 0) {
        return changes__unlock(directory->before) ? STATUS_OK : write_failed(in, err);
    }
    if (mkdirat(directory->parent->before, directory->name, 0700) == 0) {
        directory->before = openat(directory->parent->before, directory->name, OPEN_DIRECTORY);
    }
    return directory->before >= 0 ? STATUS_OK : write_failed(in, err);
}

static int leave_directory(struct tree_comparison *in, const struct tree_node *directory, struct error *err)
{
    return set_metadata(in, directory, directory->before, err);
}

static int remove_name(struct tree_comparison *in, const struct tree_node *node, struct error *err)
{
    return changes__remove(node->parent->before, node->name, in->path) ? STATUS_OK : write_failed(in, err);
}

/* A file's writers wait while one of its ranges is cloned, which takes time for each extent. */
static bool clone_range(int from, int to, struct differing_range range)
{
    const uint64_t end = range.offset + range.length;
    for (uint64_t at = range.offset, next = 0; at < end; at = next) {
        next = end - at > BRIEF_CLONE_BYTES ? extent_diff_step(from, at, end) : end;
        if (ioctl(to, FICLONERANGE, &(struct file_clone_range){from, at, next - at, at}) < 0) {
            return false;
        }
    }
    return true;
}

static bool clone_ranges(const struct tree_node *node, const struct extent_diff *diff, int fd)
{
    if (lseek(fd, 0, SEEK_END) > node->st.st_size && ftruncate(fd, node->st.st_size) < 0) {
        return false;
    }
    for (size_t i = 0; i < diff->count; i++) {
        if (!clone_range(node->after, fd, diff->ranges[i])) {
            return false;
        }
    }
    return true;
}

/* The clock had passed the file's time, so any write that began later has changed that. The flush of a comparison
 * or a clone write-protects mapped pages. */
static bool had_no_writer(const struct tree_node *node)
{
    struct stat now;
    return unchanged_predates((struct unchanged_baseline){.taken_ns = node->compared_ns}, node->st.st_ctim) &&
           fstat(node->after, &now) == 0 && unchanged_time_ns(now.st_ctim) == unchanged_time_ns(node->st.st_ctim);
}

static bool shares_all_blocks(const struct tree_node *node, int fd)
{
    AUTO(extent_diff_free) struct extent_diff left = {0};
    return extent_diff_find(fd, node->after, 1, &left) && left.count == 0;
}

/* Each clone is atomic, but several are not. A machine that is not paused may write to its disk in between. */
static bool update_clone(const struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                         int fd)
{
    const bool has_cloned = clone_ranges(node, diff, fd);
    return tree_is_provisional(in, node) || (has_cloned && lseek(fd, 0, SEEK_END) == lseek(node->after, 0, SEEK_END) &&
                                             (had_no_writer(node) || shares_all_blocks(node, fd)));
}

static int clone_regular(struct tree_comparison *in, const struct tree_node *node, const struct extent_diff *diff,
                         struct error *err)
{
    AUTO(close_descriptor)
    const int fd =
        changes__open_unlocked(node->parent->before, node->name, O_WRONLY | (diff == NULL ? O_CREAT | O_EXCL : 0));
    if (fd < 0) {
        return write_failed(in, err);
    }
    const struct extent_diff whole = {&(struct differing_range){0, (uint64_t)node->st.st_size}, 1};
    if (diff == NULL && in->pass == TREE_FIRST_PASS && node->st.st_size > BRIEF_CLONE_BYTES) {
        diff = &whole;
    }
    if ((diff == NULL || !update_clone(in, node, diff, fd)) &&
        ((diff != NULL && ftruncate(fd, 0) < 0) || ioctl(fd, FICLONE, node->after) < 0)) {
        return write_failed(in, err);
    }
    return set_metadata(in, node, fd, err);
}

static int create_special(struct tree_comparison *in, const struct tree_node *node, const char *target,
                          struct error *err)
{
    return changes__create_special(node->parent->before, node->name, node->st.st_mode, node->st.st_rdev, target)
               ? set_metadata(in, node, -1, err)
               : write_failed(in, err);
}

static int create_link(struct tree_comparison *in, const struct tree_node *node, const char *first_path,
                       struct error *err)
{
    return changes__link(first_path, node->parent->before, node->name) ? STATUS_OK : write_failed(in, err);
}

static int clone_confined(void *ud, struct confined_result *result, struct error *err)
{
    struct cloning *cloning = ud;
    struct tree_node top;
    if (helper__enter_root(&cloning->to, err) != STATUS_OK ||
        tree_compare(&cloning->comparison, cloning->to.folder, cloning->volume, &top, err) != STATUS_OK) {
        return (int)err->code;
    }
    top.metadata.flags &= ~(unsigned)FILE_FLAGS_LOCKS; /* the host must be able to rename the volume */
    return set_metadata(&cloning->comparison, &top, cloning->to.folder, err);
}

/* "volume", "target" (an existing directory), "pass" (enum tree_pass), "since" (the baseline of both passes). */
int helper__clone_tree(const json_t *in, json_t *out, struct error *err)
{
    static const struct tree_steps steps = {enter_directory, leave_directory, remove_name,
                                            clone_regular,   create_special,  create_link};
    static struct cloning cloning; /* the exit releases everything */
    const struct unchanged_baseline since = unchanged_parse(helper__text(in, "since"));
    cloning.comparison.steps = &steps;
    cloning.comparison.scope = COPY_MIRROR_ALL;
    cloning.comparison.pass = (enum tree_pass)helper__number(in, "pass", TREE_ONLY_PASS);
    if (cloning.comparison.pass == TREE_FIRST_PASS ||
        unchanged_continues(since, unchanged_baseline_of_volume(helper__text(in, "volume")))) {
        cloning.comparison.since = since;
    }
    cloning.volume = open(helper__text(in, "volume"), OPEN_DIRECTORY);
    if (cloning.volume < 0) {
        return error_errno(err, errno, "Failed to open the volume");
    }
    cloning.to = (struct confined){
        .uid = -1, .gid = -1, .folder = open(helper__text(in, "target"), OPEN_DIRECTORY), .attributes = true};
    if (cloning.to.folder < 0) {
        return error_errno(err, errno, "Failed to open the target directory");
    }
    return helper__confined(&cloning.to, clone_confined, &cloning, &(struct confined_result){0}, err);
}
