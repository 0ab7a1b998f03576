/* Code shared by the commands on single files: files.c, file_write.c and sftp.c. It runs in a child whose root
 * directory is the container's (../../common/confine.c). */
#ifndef COVEY_INSTANCE_FILE_WORK_H
#define COVEY_INSTANCE_FILE_WORK_H

#include "server/helpers/common/confine.h"
#include <sys/stat.h>

enum {
    FILE_PIECE_BYTES = 1 << 20,
    FILE_STEP_BYTES = 8 << 20, /* between two reports of progress; a few seconds on the slowest disks */
    FILE_MODE = 0644,          /* for new files, unless a mode is given */
    FILE_FOLDER_MODE = 0750,
    FILE_PERMISSIONS = 0777,
};

struct file_work {
    const json_t *in;
    const char *path;
    struct confined root;
    int stream, aside; /* see serve.h; -1 if the command has none */
    bool owns_disks;   /* the root is that of a virtual machine, whose block devices are its own */
    int own_fds;       /* this process's /proc/self/fd, for reopening descriptors */
};

/* Enters the container's root directory and runs the request's command. The working directory must be the process's
 * /proc/self/fd. Afterwards the process must exit, unless it has succeeded and file__leave() returns true. */
int file__run(struct file_work *work, struct error *err);
/* Leaves the container's root directory and closes all descriptors but the standard ones. Returns whether the process
 * can run another command. */
bool file__leave(const struct file_work *work);
/* Opens the path with O_PATH, resolving it only inside the container. */
int file__find(const char *path, int flags);
/* The same for reading only the attributes, which the mount point of a closed disk has too (closed_disks.h). */
int file__find_attributes(const char *path, int flags);
/* Returns false with EBUSY for a mount point. The kernel protects only those of the process's own mount namespace. */
bool file__may_unlink(int parent, const char *name);
/* Reopens the result of file__find for use, so that the file cannot have been replaced in between. */
int file__open_found(const struct file_work *work, int item, int flags);
/* Like error_errno(), for a path that a client has named: a file of the wrong kind or in use is no internal error. */
int file__path_error(struct error *err, int reason, const char *action, const char *path);
/* Opens the path's parent directory and sets *name to its last component. Changes `copy`. Returns -1 with an error. */
int file__find_parent(char *copy, const char **name, struct error *err);
/* Whether it is a machine's own disk, or a device that every container has and anybody may write to. Any other could
 * be a disk of the host. */
bool file__harmless_device(const struct file_work *work, const struct stat *st);
/* Keeps the watching process from taking a long command for a blocked file system. */
void file__report_progress(void);
/* Waits until the open file is on disk. Pipes, devices and kernel files need nothing. */
int file__flush(int file, struct error *err);
/* The same for a directory and its entries. `directory` may have been opened with O_PATH. */
int file__flush_directory(int directory, struct error *err);
/* Appends the path's components, each after a "/", and resolves "." and "..". */
void file__add_parts(struct buf *out, const char *path);
/* The command `sftp`: serves requests until the input ends. */
int file__serve(struct file_work *work, struct error *err);
/* The commands `write` and `replace`. They also take "type", "write", "uid", "gid" and "mode" (-1 for the default). */
int file__write(struct file_work *work, struct error *err);

#endif
