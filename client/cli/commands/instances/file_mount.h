/* SFTP sessions of an instance or a volume, for the two forms of `covey file mount`. */
#ifndef COVEY_CLI_COMMANDS_INSTANCES_FILE_MOUNT_H
#define COVEY_CLI_COMMANDS_INSTANCES_FILE_MOUNT_H

#include "client/cli/core/cli.h"

struct sftp_target {
    struct covey_client *client;
    const char *method;
    const json_t *request; /* the first message */
};

/* Opens an SFTP stream. The caller frees *stream, which is NULL on error. Any thread. */
int sftp_stream_open(const struct sftp_target *target, struct covey_stream **stream, struct error *err);
/* Forwards data between the stream and a socket until either is closed, and then shuts the socket down. Any thread. */
int sftp_stream_forward(struct covey_stream *stream, int socket, struct error *err);
/* Runs an SSH server for the target's files, according to the command's flags. Returns only on error. */
int sftp_listen(struct cli *cli, const struct sftp_target *target, struct error *err);

#endif
