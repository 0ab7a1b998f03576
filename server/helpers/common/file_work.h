/* What the commands on single files share: files.c (reading, removing, the commands), file_write.c, sftp.c. All of it runs
 * in a child whose root is the container's (confine.c). */
#ifndef COVEY_INSTANCE_FILE_WORK_H
#define COVEY_INSTANCE_FILE_WORK_H

#include "helper.h"
#include <sys/stat.h>

enum {
    FILE_PIECE_BYTES = 1 << 20,
    FILE_MODE = 0644, /* of what is made without one */
    FILE_FOLDER_MODE = 0750,
    FILE_PERMISSIONS = 0777,
};

struct file_work {
    const json_t *in;
    const char *path;
    struct confined root;
    int stream; /* -1: none */
    int aside; /* a second pipe. Of who sends a file: a byte says that all of it was sent, its end without one that it was broken off. SFTP: requests */
    int own_fds; /* our /proc/self/fd: opens again what a descriptor stands for */
};

/* Opens only what the path means inside the container, as O_PATH. */
int file__find(const char *path, int flags);
/* Opens for use what file__find has found, so that nothing else can have taken its place. */
int file__open_found(const struct file_work *work, int item, int flags);
/* Exactly so many bytes between a file and a pipe, inside the kernel where it can. */
int file__copy(int from, int to, int64_t size, struct error *err);
/* The folder that holds the path's last part, which *name becomes; `copy` is changed. -1 with error. */
int file__find_parent(char *copy, const char **name, struct error *err);
/* Devices that every container has and that take anybody's bytes. Others may be the host's disk. */
bool file__harmless_device(const struct stat *st);
/* Adds the path's parts, each after a "/", as far as "." and ".." leave them. */
void file__add_parts(struct buf *out, const char *path);
/* The command `sftp`: answers requests until there are no more. */
int file__serve(struct file_work *work, struct error *err);
/* The command `file-write`. */
int file__write(void *ud, struct confined_result *result, struct error *err);

#endif
