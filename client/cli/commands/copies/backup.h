/* What the commands for backup files, backup targets and restores share. */
#ifndef COVEY_CLI_COMMANDS_COPIES_BACKUP_H
#define COVEY_CLI_COMMANDS_COPIES_BACKUP_H

#include "client/cli/core/cli.h"

enum backup_argument {
    BACKUP_UNNAMED,     /* the command names only a target */
    BACKUP_EXACT,       /* the second argument is a backup's key or ID */
    BACKUP_OR_NEWEST,   /* or the name of an instance or POOL/VOLUME, which means its newest backup */
    BACKUP_OR_ANY_TEXT, /* or a text that is no ID, which is passed on as the key */
};
/* Returns a new request with the "backup_target" of the first argument and the "key" of the second, or NULL. */
json_t *backup_request(struct cli *cli, enum backup_argument second, struct covey_client **client, struct error *err);
/* The same for the file of a backup that the third argument names. */
json_t *backup_file_request(struct cli *cli, struct covey_client **client, struct error *err);

struct backup_reception {
    int fd;
    const char *path, *label;                           /* for errors; for the progress line */
    struct arena *arena;                                /* may be NULL */
    const struct Covey__V1__FileAttributes *attributes; /* a result, in that arena; NULL if the server sends none */
};
/* Writes the file that `method` streams to an open file. Consumes the request. */
int backup_receive(struct cli *cli, struct covey_client *client, const char *method, json_t *request,
                   struct backup_reception *file, struct error *err);
/* Writes the file that `method` streams; "-" means standard output. An incomplete file is deleted. NULL means
 * the default name, which replaces no file. Consumes the request. */
int backup_download(struct cli *cli, struct covey_client *client, const char *method, json_t *request, const char *path,
                    struct error *err);

#endif
