/* Keeps several small uploads in flight on one connection, so that their round trips and flushes overlap. The server
 * may complete them in any order. Results are collected in the order of submission. */
#ifndef COVEY_CLI_CORE_UPLOAD_WINDOW_H
#define COVEY_CLI_CORE_UPLOAD_WINDOW_H

#include "client/cli/core/cli.h"

enum { UPLOAD_WINDOW_MAX = 8 }; /* each upload occupies a thread and a helper on the server */

/* Set the first three fields, and zero the others. End with upload_window_drain(). */
struct upload_window {
    const struct cli *cli;
    struct covey_client *client;
    const struct method *method; /* takes a client stream */
    size_t first, count;
    struct pending_upload {
        struct rpc_call *call;
        char *label; /* of its progress line, or NULL */
    } pending[UPLOAD_WINDOW_MAX];
};

/* Sends an upload that is one message; if the window is full, waits for the oldest upload first. If that one has
 * failed, sends nothing and returns what upload_window_drain() would. `label` is borrowed and may be NULL. */
int upload_window_add(struct upload_window *window, const ProtobufCMessage *message, const char *label,
                      struct error *err);
/* Waits for all uploads, also after a failure, and returns the error of the earliest one that failed. Otherwise leaves
 * `err` unchanged. */
int upload_window_drain(struct upload_window *window, struct error *err);

#endif
