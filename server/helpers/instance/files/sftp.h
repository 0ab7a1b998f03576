/* Between the files that serve `sftp`. Each function takes the fields of one request from the wire and adds its answer; when
 * the request was too short (`wire.bad`) it changes nothing, and the caller answers. */
#ifndef COVEY_INSTANCE_SFTP_H
#define COVEY_INSTANCE_SFTP_H

#include "server/helpers/common/file_work.h"
#include "sftp_wire.h"

#include <dirent.h>

enum { SFTP_HANDLES_MAX = 512 };

struct handle {
    bool used;
    int fd;
    DIR *folder; /* NULL: a file */
};

struct sftp {
    struct file_work *work;
    struct handle handles[SFTP_HANDLES_MAX];
    struct buf in;
    struct sftp_wire wire;
};

/* ---- sftp_handles.c: what the client has open ---- */
void sftp__open(struct sftp *s);
void sftp__opendir(struct sftp *s);
void sftp__close(struct sftp *s);
void sftp__read(struct sftp *s);
void sftp__write(struct sftp *s);
void sftp__readdir(struct sftp *s);
void sftp__fstat(struct sftp *s);
void sftp__fsetstat(struct sftp *s);
void sftp__fsync(struct sftp *s);
void sftp__close_all(struct sftp *s); /* at the end; answers nothing */

/* ---- sftp_paths.c: what is named by its path ---- */
void sftp__stat(struct sftp *s);
void sftp__lstat(struct sftp *s);
void sftp__setstat(struct sftp *s);
void sftp__statvfs(struct sftp *s);
void sftp__realpath(struct sftp *s);
void sftp__readlink(struct sftp *s);
void sftp__symlink(struct sftp *s);
void sftp__hardlink(struct sftp *s);
void sftp__rename(struct sftp *s);      /* to a name that is free */
void sftp__rename_over(struct sftp *s); /* replaces what has the name */
void sftp__mkdir(struct sftp *s);
void sftp__rmdir(struct sftp *s);
void sftp__remove(struct sftp *s);
/* Of what a descriptor stands for, an O_PATH one too. -1: errno says why. */
int sftp__set_attributes(const struct sftp *s, int item, const struct attributes *wanted);

#endif
