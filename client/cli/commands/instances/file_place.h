/* The arguments of `file` and `storage volume file`, which share their code. For the second, cli->pool is set and the
 * arguments have the same form as for the first. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_FILE_PLACE_H
#define COVEY_CLI_COMMANDS_INSTANCES_FILE_PLACE_H

#include "client/cli/core/cli.h"

/* A file of an instance or a volume: [<remote>:]<name>/<path>. */
struct file_place {
    struct covey_client *client;
    char *name, *path; /* owned */
    bool folder;       /* the argument ends with a slash */
};

enum file_method { FILE_GET, FILE_WRITE, FILE_DELETE, FILE_SERVE };

/* Call file_place_clear() afterwards, also after a failure. */
int file_place_parse(struct cli *cli, const char *arg, struct file_place *place, struct error *err);
void file_place_clear(struct file_place *place);
/* Joins two paths and normalizes the result: "/a/./b//../c" becomes "/a/c". The caller frees it. */
char *clean_path(const char *folder, const char *name);
const char *file_method_name(const struct cli *cli, enum file_method method);
/* The fields that name the file, or with a NULL `path` only its instance or volume. Returns NULL on failure. */
json_t *file_request(const struct cli *cli, const struct file_place *place, const char *path, struct error *err);
int file_get(struct cli *cli, const struct file_place *place, const char *path, struct covey_stream **stream,
             struct error *err);
/* Creates or replaces one file, and takes `attributes`. If fd is -1, `data` is the content, or the target of a link. */
int file_put(struct cli *cli, const struct file_place *place, const char *path, json_t *attributes, int fd,
             const char *source, const char *data, struct error *err);
/* The same for a regular file that keeps nothing of an existing one, and replaces a link instead of following it. */
int file_replace(struct cli *cli, const struct file_place *place, const char *path, json_t *attributes, int fd,
                 const char *source, struct error *err);

#endif
