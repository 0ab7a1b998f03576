/* Child processes that work on untrusted files with reduced privileges. */
#ifndef COVEY_HELPERS_COMMON_CONFINE_H
#define COVEY_HELPERS_COMMON_CONFINE_H

#include "broker.h"
#include "command.h"
#include "server/model/instances/id_ranges.h"

#include <linux/magic.h>
#include <sys/statfs.h>

struct confined {
    int64_t uid, gid;     /* of the container's root; uid < 0 if the container is privileged or there is none */
    struct id_ranges ids; /* the container's UID/GID map */
    int folder;           /* the directory that becomes the child's root, or -1 if it only reads open descriptors */
    bool attributes;      /* whether a privileged child may set every kind of extended attribute and flag */
    enum broker_access broker; /* what a child with a map may ask of its parent */
    bool scans;                /* the child reads all files, so a scan for hidden attributes saves time */
};
struct confined_result {
    int64_t entries, bytes;
    unsigned omitted; /* see server/model/storage/omissions.h */
    bool rootfs;      /* whether there is a root directory */
};

/* Reads the field "ids" (id_ranges.h). The caller frees them with id_ranges_free. */
struct confined helper__map(const json_t *in, struct error *err);
/* Whether the container has this user and group. */
bool helper__has_owner(const struct confined *in, int64_t uid, int64_t gid);
/* Opens an existing volume with the map that its files have (`size`: see id_ranges.h). The caller must close it. */
int helper__open_volume(const char *path, int64_t size, struct confined *out, struct error *err);
void helper__close_volume(struct confined *volume);
/* Lets the container's root fill an empty volume. Its `rootfs` may already exist, as a separate file system. */
int helper__give_folder(const struct confined *to, struct error *err);

typedef int (*helper_confined_work)(void *ud, struct confined_result *out, struct error *err);
/* Runs `work` in the directory, in a child with the privileges of the container's root, and returns its `out`. */
int helper__confined(const struct confined *in, helper_confined_work work, void *ud, struct confined_result *out,
                     struct error *err);
/* Makes the directory the child's root. `work` must call this before it reads anything untrusted. */
int helper__enter_root(const struct confined *in, struct error *err);
typedef int (*helper_query)(void *ud, json_t *out, struct error *err);
/* Like helper__confined, but the child has already entered its root, and the object that it fills is added to `out`. */
int helper__query_confined(const struct confined *in, helper_query work, void *ud, json_t *out, struct error *err);

/* Moves this process into a private mount namespace, with an empty tmpfs (mounted with `flags` and `options`) as its
 * working directory. */
int helper__make_root(unsigned long flags, const char *options, struct error *err);
/* Makes that directory the root and detaches all mounts of the host, so that this process keeps none of them busy. */
int helper__pivot_root(struct error *err);
/* For a child that runs another program on untrusted input: limits its resources, removes its network, and unshares
 * further `namespaces` (CLONE_ flags). */
int helper__limit(int64_t memory_bytes, int namespaces, struct error *err);
/* Drops all privileges. */
int helper__give_up_rights(struct error *err);
/* Keeps only the capabilities needed to create any kind of file, and with `devices` also device nodes. Programs that
 * the process executes get no more. */
int helper__keep_file_rights(bool devices, struct error *err);
/* Keeps those and CAP_SYS_ADMIN, which subvolumes and the attributes trusted.* need. */
int helper__keep_admin_rights(bool devices, struct error *err);
/* Sets the owner of the files that this process creates, and keeps all its capabilities. */
bool helper__own_files_as(uint32_t uid, uint32_t gid);
/* Whether the descriptor, which may be -1, is on NFS. There, a confined child's new files belong to the host's root
 * until it sets their owner. */
static inline bool helper__is_nfs(int fd)
{
    struct statfs fs;
    return fd >= 0 && fstatfs(fd, &fs) == 0 && fs.f_type == NFS_SUPER_MAGIC;
}
/* Returns a descriptor of a new user namespace with this map (id_ranges_json), or -1. */
int helper__open_users(const json_t *ids, struct error *err);

/* Calls openat2() with these RESOLVE_ flags. `mode` applies if a file is created. */
int helper__open_within(int folder, const char *path, int flags, int mode, uint64_t resolve);
/* Reads a regular file of at most `max` bytes, or slightly more if it grows meanwhile. Takes the descriptor. `what`
 * names the file in errors. */
int helper__read_small(int file, const char *what, size_t max, struct buf *out, struct error *err);

#endif
