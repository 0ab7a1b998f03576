/* The request handlers of `sftp`. Each reads the fields of one request and appends its answer. If the request is too
 * short (`wire.bad`), it changes nothing and the caller answers. */
#ifndef COVEY_INSTANCE_SFTP_H
#define COVEY_INSTANCE_SFTP_H

#include "file_work.h"
#include "sftp_wire.h"

#include <dirent.h>

enum { SFTP_HANDLES_MAX = 512 };

struct handle {
    bool used;
    int fd;
    DIR *folder; /* NULL for a file */
};

struct sftp {
    struct file_work *work;
    struct handle handles[SFTP_HANDLES_MAX];
    struct buf in;
    struct sftp_wire wire;
    bool has_changed; /* a file, since the last answers were sent */
};

/* ---- sftp_handles.c: requests on open handles ---- */
void sftp__open(struct sftp *s);
void sftp__opendir(struct sftp *s);
void sftp__close(struct sftp *s);
void sftp__read(struct sftp *s);
void sftp__write(struct sftp *s);
void sftp__readdir(struct sftp *s);
void sftp__fstat(struct sftp *s);
void sftp__fsetstat(struct sftp *s);
void sftp__fsync(struct sftp *s);
void sftp__close_all(struct sftp *s); /* at the end of the session; sends no answer */

/* ---- sftp_paths.c: requests on paths ---- */
void sftp__stat(struct sftp *s);
void sftp__lstat(struct sftp *s);
void sftp__setstat(struct sftp *s);
void sftp__statvfs(struct sftp *s);
void sftp__realpath(struct sftp *s);
void sftp__readlink(struct sftp *s);
void sftp__symlink(struct sftp *s);
void sftp__hardlink(struct sftp *s);
void sftp__rename(struct sftp *s);      /* fails if the new name exists */
void sftp__rename_over(struct sftp *s); /* replaces an existing name */
void sftp__mkdir(struct sftp *s);
void sftp__rmdir(struct sftp *s);
void sftp__remove(struct sftp *s);
/* Works on any descriptor, including O_PATH. Returns -1 with errno. */
int sftp__set_attributes(const struct sftp *s, int item, const struct attributes *wanted);

#endif
