/* The helper processes that run file commands (server/helpers/instance/files/serve.h). A helper works for one container
 * and runs one command at a time. It then waits briefly for the next one, because clients copy directories file by
 * file. Any thread; blocks. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_FILE_HELPERS_H
#define COVEY_SERVER_AGENT_INSTANCE_FILE_HELPERS_H

#include "server/agent/system/specs.h"
#include "server/helpers/instance/files/serve.h"
#include <jansson.h>

struct file_helper;

struct file_command {
    const char *program;   /* the helper's path */
    const char *volume;    /* the path of the container's root volume, which has its UID/GID map */
    const json_t *request; /* the command's name and arguments */
    int fds[FILE_FDS];     /* the helper gets copies; unused ones come last and are -1 */
    int64_t timeout_ms;    /* after which the helper is killed */
};

/* Passes the command to an idle helper of that container, or to a new one. After success, call file_helper__end(). */
int file_helper__begin(struct host *host, const struct file_command *command, struct file_helper **out,
                       struct error *err);
/* Waits until `fd` is readable, and returns true, or until the command has ended. */
bool file_helper__wait_for(const struct file_helper *helper, int fd);
/* Waits for the command's result. The helper has then closed all descriptors of the command. */
int file_helper__end(struct file_helper *helper, struct error *err);

/* Runs `mount-disks` (server/helpers/instance/container/mount_disks.c). The caller closes *tree and frees *answer. */
int file_helper__mount_disks(struct host *host, const json_t *request, int *tree, json_t **answer, struct error *err);

#endif
