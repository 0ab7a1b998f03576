/* What the commands of covey-instance and covey-archive share. Single-threaded but for early.c and landing.c; every function may block; the caller in the daemon bounds the time. */
#ifndef COVEY_INSTANCE_HELPER_H
#define COVEY_INSTANCE_HELPER_H

#include "proto/core/core.h"
#include "server/model/id_ranges.h"
#include <archive.h>
#include <archive_entry.h>
#include <jansson.h>
#include <lxc/lxccontainer.h>

enum {
    HELPER_INPUT_BYTES_MAX = 64 << 20, /* the whole configuration of an instance, escaped */
    HELPER_CONTROL_FD = 3,
    HELPER_PATH_BYTES_MAX = 4096, /* of an entry in an archive */
};

/* A command: input in `in`, fills `out` or the error. */
typedef int (*helper_command)(const json_t *in, json_t *out, struct error *err);
struct helper_entry {
    const char *name;
    helper_command run;
    bool alone_useless; /* dies with the daemon: a later one begins anew and cleans up */
};
/* run.c. First thing in a program; then the exit code of its process, which runs the command that argv names. */
void helper__prepare(const char *program);
int helper__main(const char *program, int argc, char **argv, const struct helper_entry *commands, size_t count);

int helper__start(const json_t *in, json_t *out, struct error *err);
int helper__stop(const json_t *in, json_t *out, struct error *err);
int helper__halt(const json_t *in, json_t *out, struct error *err);
int helper__freeze(const json_t *in, json_t *out, struct error *err);
int helper__unfreeze(const json_t *in, json_t *out, struct error *err);
int helper__list(const json_t *in, json_t *out, struct error *err);
int helper__settle(const json_t *in, json_t *out, struct error *err);
int helper__guest_socket(const json_t *in, json_t *out, struct error *err);
int helper__disk(const json_t *in, json_t *out, struct error *err);
int helper__proxy(const json_t *in, json_t *out, struct error *err);
int helper__tpm(const json_t *in, json_t *out, struct error *err);
int helper__check_lines(const json_t *in, json_t *out, struct error *err);
int helper__shift(const json_t *in, json_t *out, struct error *err);
int helper__set_limits(const json_t *in, json_t *out, struct error *err);
int helper__state(const json_t *in, json_t *out, struct error *err);
int helper__unpack(const json_t *in, json_t *out, struct error *err);
int helper__metadata(const json_t *in, json_t *out, struct error *err);
int helper__pack(const json_t *in, json_t *out, struct error *err);
int helper__restore(const json_t *in, json_t *out, struct error *err);
int helper__publish(const json_t *in, json_t *out, struct error *err);
int helper__backup(const json_t *in, json_t *out, struct error *err);
int helper__backup_index(const json_t *in, json_t *out, struct error *err);
int helper__backup_stream(const json_t *in, json_t *out, struct error *err);
int helper__rsync(const json_t *in, json_t *out, struct error *err);
int helper__receive(const json_t *in, json_t *out, struct error *err);
/* rsync.c: `btrfs receive` from the pipe (taken) into this folder of the volume, as closed in as rsync is. */
int helper__receive_closed(int volume, const char *folder, int pipe, bool devices, struct error *err);
int helper__remove_tree(const json_t *in, json_t *out, struct error *err);
int helper__templates(const json_t *in, json_t *out, struct error *err);
int helper__describe(const json_t *in, json_t *out, struct error *err);
int helper__describe_anew(const json_t *in, json_t *out, struct error *err);
int helper__template_list(const json_t *in, json_t *out, struct error *err);
int helper__template_read(const json_t *in, json_t *out, struct error *err);
int helper__template_write(const json_t *in, json_t *out, struct error *err);
int helper__template_remove(const json_t *in, json_t *out, struct error *err);
int helper__file_read(const json_t *in, json_t *out, struct error *err);
int helper__file_write(const json_t *in, json_t *out, struct error *err);
int helper__file_remove(const json_t *in, json_t *out, struct error *err);
int helper__sftp(const json_t *in, json_t *out, struct error *err);
int helper__exec(void); /* exit code of the process */

/* background.c. In a child that is to go on by itself: a session of its own, "log" for what it says, and a lock on the file "lock". */
int helper__go_on(const json_t *in, struct error *err);

/* Text field or "" ; number field or `otherwise`. */
const char *helper__text(const json_t *in, const char *key);
int64_t helper__number(const json_t *in, const char *key, int64_t otherwise);
/* The container of fields "lxcpath" and "name" (its config file is loaded), NULL with error. Free with lxc_container_put. */
struct lxc_container *helper__container(const json_t *in, struct error *err);
/* log_errors.c. The first errors in liblxc's log behind this place, in one line, added to `out`; nothing if there are none. */
void helper__log_errors(const char *path, int64_t from, struct buf *out);
int64_t helper__log_size(const char *path);
/* Into the mount namespace of the running container: its root is this process's from now on. */
int helper__enter_mounts(struct lxc_container *c, struct error *err);
/* A descriptor of the container's monitor, which is its init's parent; -1 if it is gone. */
int helper__open_monitor(pid_t init);
/* ---- syscalls.c ---- */
int helper__serve_syscalls(const char *path); /* exit code of the process */
/* Before a container starts whose configuration names the socket of field "syscalls" ("": none): starts the process that serves it. Field "mounts": types of file
 * systems that it mounts, with shifted ids if "mounts_shift". */
int helper__begin_syscalls(const json_t *in, struct error *err);
/* From now on this process and its children have no system calls of other architectures, 32-bit ones on x86_64. */
int helper__deny_compat(struct error *err);

/* ---- mounts.c ---- */
/* Mounts the file system that a disk names: of a block device, or one of its own "type". */
int helper__mount_device(const json_t *disk, const char *path, struct error *err);
/* The source of a disk as a mount that is nowhere yet, or -1. May leave this process in a mount namespace of its own. */
int helper__open_disk(const json_t *disk, struct error *err);
/* A user namespace with these ids (id_ranges_json), as a descriptor; -1. users.c */
int helper__open_users(const json_t *ids, struct error *err);
/* Field "binds" puts folders of the host into "binds_folder", for this process and those that it starts; nobody else sees them. */
int helper__own_mounts(const json_t *in, struct error *err);
/* Where mounts of the host are not shared, what it unmounts would stay mounted for them: of what is below "pools" they keep the container's own root alone. */
void helper__drop_mounts(struct lxc_container *c, const json_t *in);

/* ---- confine.c ---- */
/* All rights of this process also as somebody else's for files, who then owns what is made. */
bool helper__own_files_as(uint32_t uid, uint32_t gid);
struct confined {
    int64_t uid, gid;     /* of the container's root; uid < 0: it is privileged, or there is none */
    struct id_ranges ids; /* of the container */
    int folder;             /* its working folder, to be its root; -1: none, it only reads what it was handed */
    bool attributes;        /* a privileged one may set every kind of extended attribute */
};
struct confined_result {
    int64_t entries, bytes;
    bool rootfs; /* there is a root folder */
};
typedef int (*helper_confined_work)(void *ud, struct confined_result *out, struct error *err);
struct confined helper__map(const json_t *in, struct error *err); /* of field "ids" (id_ranges.h); free them by id_ranges_free */
/* Whether the container has this user and group. */
bool helper__has_owner(const struct confined *in, int64_t uid, int64_t gid);
/* A volume that is there, with the ids that its files have (`size`: id_ranges.h). End with helper__close_volume. */
int helper__open_volume(const char *path, int64_t size, struct confined *out, struct error *err);
void helper__close_volume(struct confined *volume);
/* An empty volume, whose `rootfs` may be there already (a file system of its own), is to be filled by the container's root. */
int helper__give_folder(const struct confined *to, struct error *err);
/* Runs `work` in a child with the rights of the container's root, in the folder; `out` as that left it. */
int helper__confined(const struct confined *in, helper_confined_work work, void *ud, struct confined_result *out, struct error *err);
/* For `work`: the folder becomes its root, before anything hostile is looked at. */
int helper__enter_root(const struct confined *in, struct error *err);
/* Moves this process into a private mount namespace, with an empty tmpfs (mount `flags` and `options`) as its working directory. */
int helper__make_root(unsigned long flags, const char *options, struct error *err);
/* Makes that directory the root and detaches all mounts of the host, so that this process keeps none of them busy. */
int helper__pivot_root(struct error *err);
/* subvolumes.c */
struct subvolumes { /* paths, owned */
    char **paths;
    size_t count;
};
void helper__subvolume_mark(struct archive_entry *entry); /* before it is written, if it is one */
/* Makes what was marked, where the file system can; read-only ones are added to `closed`. */
void helper__subvolume_make(struct archive_entry *entry, const char *path, struct subvolumes *closed);
/* After the last file, if all is well: they may only be read from now on. Frees the list. */
int helper__subvolumes_close(struct subvolumes *closed, bool complete, struct error *err);

/* openat2() with these RESOLVE_ flags; mode: of a file that is made. */
int helper__open_within(int folder, const char *path, int flags, int mode, uint64_t resolve);
/* Takes the descriptor. What is no regular file, or larger, is refused; one that grows meanwhile may bring a little more. `what`
 * names it in errors. */
int helper__read_small(int file, const char *what, size_t max, struct buf *out, struct error *err);
/* The same for work that answers in JSON; it has entered its root already. What it puts into its object is added to `out`. */
typedef int (*helper_question)(void *ud, json_t *out, struct error *err);
int helper__ask_confined(const struct confined *in, helper_question work, void *ud, json_t *out, struct error *err);
/* Such work in the volume of fields "volume" and "size" (of its id map). describe.c */
int helper__ask_volume(const json_t *in, helper_question work, void *ud, json_t *out, struct error *err);
/* In such work: metadata.yaml as the API shows it, empty when there is none; the caller releases *out. describe.c */
int helper__read_description(json_t **out, struct error *err);
/* For a child that runs another program on hostile bytes: limits, no network, further `namespaces` (CLONE_…) of its own; then no rights at all. */
int helper__limit(int64_t memory_bytes, int namespaces, struct error *err);
int helper__give_up_rights(struct error *err);
/* The rights that every kind of file needs, and no others; `devices`: nodes of devices, too. Programs that it becomes have no more. */
int helper__keep_file_rights(bool devices, struct error *err);
/* Those, and what finding and making subvolumes takes. */
int helper__keep_receive_rights(bool devices, struct error *err);

/* ---- unpack.c ---- */
/* Whether an entry of an archive belongs into the folder of an instance's volume: its root and what describes it, not the marks of the host. */
bool helper__belongs(const char *path);
bool helper__in_rootfs(const char *path);

/* ---- portable_files.c: files and attributes that not every volume can hold ---- */
/* Whether the entry is a device node that only a privileged container can have: any but a whiteout of overlayfs. */
bool helper__is_device(struct archive_entry *entry);
/* Removes all such nodes below the directory. Nobody may change it meanwhile. */
int helper__remove_devices(int directory, struct error *err);
/* Whether the files of this volume (a descriptor of its directory) are on btrfs, which alone takes the attributes btrfs.* */
bool helper__is_btrfs(int volume);

/* ---- tree_walk.c ---- */
/* `entry` is named "." or "./PATH"; `file` is open for reading if it is a regular file, else -1. Both are borrowed. */
typedef int (*helper_visitor)(void *ud, struct archive_entry *entry, int file, struct error *err);
/* Visits the working directory and all below it, parents first. Files that vanish meanwhile are skipped. `volume`: it is the top directory of a
 * volume, whose marks and backup.yaml are left out. */
int helper__walk_tree(bool volume, helper_visitor visit, void *ud, struct error *err);

/* ---- part.c: an archive that several processes write ---- */
struct part;
/* Opens the writer on the stream; after the last entry helper__part_close() sends what is left, and the caller frees *out behind the writer. ARCHIVE_ codes. */
int helper__part_open(struct archive *archive, int stream, struct part **out);
int helper__part_close(struct archive *archive, struct part *part);
/* Instead of that: with the mark of the archive's end, behind which nothing comes. */
int helper__part_end(struct archive *archive, struct part *part);
/* What the present entry holds, from an open file, without a copy of it. One that has become shorter gets zeros. *passed false: this file cannot, nothing has
 * happened. */
int helper__part_pass(struct part *part, struct archive *archive, int file, int64_t size, bool *passed, struct error *err);
/* One file with this text. */
int helper__part_text(int stream, const char *path, int mode, const struct buf *text, struct error *err);
/* A file that is open, as it is now; one that becomes shorter meanwhile is an error. */
int helper__part_file(int stream, const char *path, int fd, int64_t size, struct error *err);

/* ---- backup_entry.c, transfer.c: volumes in a backup ---- */
#define BACKUP_CONFIG "backup.yaml" /* what the instance was, beside its root */
#define BACKUP_INDEX "backup/index.yaml"
#define BACKUP_CONFIG_DIGEST "config_sha256" /* key of the index: the digest of that file as covey wrote it */
#define BACKUP_STREAM ".bin"        /* of a volume that the pool's driver has packed */
#define BACKUP_DISK ".img"          /* of a volume that is a disk: one file */
struct backup_place {
    const char *prefix; /* folder in the archive, without a last "/" */
    const char *folder; /* of the volume that lies there: "" = all of it, "rootfs" */
    bool stable;        /* equal files give equal archives */
};
/* Gives an entry of the volume ("./x") its name there. False: it is left out. */
bool helper__place_entry(struct archive_entry *entry, const struct backup_place *place);
/* The other way, for an archive that anybody may have made: *taken, it is of this volume and may be restored; then its name, its link and its ids, which
 * the archive has as `owners`, are those of the volume. */
int helper__adopt_entry(struct archive_entry *entry, const struct backup_place *place, const struct id_ranges *owners, bool *taken, struct error *err);
/* Access lists that came as extended attributes, as LXD's images and backups have them, which the library does not restore: as lists. */
void helper__adopt_lists(struct archive_entry *entry);
/* A folder of the volume that is this process's root, into an archive that the caller has opened. */
int helper__pack_folder(struct archive *out, const char *folder, struct confined_result *result, struct error *err);
/* Writes a volume into the stream as a part of a backup. `size`: id_ranges.h */
int helper__pack_place(const char *volume, int64_t size, const struct backup_place *place, int stream, struct confined_result *result, struct error *err);

/* ---- squashfs.c ---- */
typedef int (*helper_tar_user)(void *ud, int archive, struct error *err);
/* Calls `use` with the file itself or, if that is a squashfs, with a pipe that yields its content as a tar archive. The file must be readable for
 * everybody. `whole`: `use` reads the archive to its end. */
int helper__with_tar(int file, bool whole, helper_tar_user use, void *ud, struct error *err);
/* In a process without privileges: writes a squashfs of the tar archive to `file`. POSIX ACLs are lost: the format has none. */
int helper__squashfs_write(int archive, int file, int64_t bytes_max, const char *threads, struct error *err);

/* ---- compressor.c ---- */
struct compressor {
    pid_t pid;
    int stream; /* takes the tar archive */
    int answer;
};
/* `setting`: from compression_json(). The result goes to `file`, a regular file or a pipe, which the caller closes. `what` names it in errors. */
int helper__compressor_begin(const json_t *setting, int file, const char *what, struct compressor *out, struct error *err);
/* `status`: of whoever wrote the archive. The compressor's own error comes before a broken pipe. */
int helper__compressor_end(struct compressor *compressor, int status, struct error *err);

/* ---- gunzip.c ---- */
struct gunzip;
bool helper__gunzip_open(int file, struct gunzip **out); /* false, and NULL: it is something else */
la_ssize_t helper__gunzip_read(struct archive *archive, void *ud, const void **block); /* for the library; ud: the struct gunzip */
/* NULL is fine. `whole`: all was read that was wanted; an error tells that the file is damaged. */
int helper__gunzip_close(struct gunzip *in, bool whole, struct error *err);

/* ---- archive.c ---- */
/* metadata.yaml of an image, as the API shows it; the caller releases *out. `whole`: a unified image, which must have a root folder too.
 * `file_bytes`: the size of the image's file, which limits how far both are searched for. */
int helper__archive_metadata(int fd, int64_t file_bytes, bool whole, json_t **out, struct error *err);
/* Whether it begins like an archive. */
int helper__archive_check(int fd, struct error *err);
/* Opens an archive for reading with the filters and formats that images may have. `gunzip` (may be NULL: only its beginning is read): for
 * helper__gunzip_close() when the archive is closed, after a failure too. */
struct archive *helper__archive_open(int fd, struct gunzip **gunzip, struct error *err);
/* Opens a file with the same filters, as one entry that holds its decompressed bytes. */
struct archive *helper__archive_open_raw(int fd, struct error *err);
/* Some entries of an uncompressed tar archive that comes through a pipe. */
struct archive_span {
    int fd;
    int64_t skip, length; /* bytes before the first of them; bytes of them, beyond which nothing is read */
};
/* `span` is changed as the archive is read, and must outlive it. */
struct archive *helper__archive_open_span(struct archive_span *span, struct error *err);
/* Returns 0, or -1 with errno. */
int helper__write_all(int fd, const void *data, size_t len);
/* The data of the present entry, a plain file of at most `bytes_max`, as text. `what`: its name, for errors. */
int helper__read_entry(struct archive *a, struct archive_entry *entry, const char *what, size_t bytes_max, struct buf *text, struct error *err);
/* Path of an entry without leading "/" or "./" and trailing "/"; NULL and error when it has ".." or is too long. */
const char *helper__entry_path(const char *path, char *out, size_t size, struct error *err);
/* The data of the present entry to the disk, with its holes. `unchecked`: bytes since free space was looked at; starts at 0. In the target as root. */
int helper__copy_data(struct archive *in, struct archive *disk, const char *path, int64_t bytes_max, int64_t *unchecked, struct error *err);
/* Counts bytes that were written. Now and then looks at the free space, and has the disk begin with them. */
int helper__check_space(int64_t *unchecked, int64_t more, struct error *err);
/* Each entry takes room, one without data too. */
int helper__count_entry(int64_t *unchecked, struct error *err);
/* early.c. What was written to the file system of `fd`, which is taken (-1: nothing happens), goes to the disk from now on, unless an earlier call still
 * waits for that. Returns at once. Only behind the last fork and change of namespaces, as it starts a thread. */
void helper__write_early(int fd);
/* All of a volume is on the disk, what is mounted at its `rootfs` too. `volume` was opened before anything was written: the kernel tells an error once, or to
 * who was there. */
int helper__sync_volume(int volume, struct error *err);

#endif
