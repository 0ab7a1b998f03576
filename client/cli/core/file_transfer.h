/* Uploads and downloads of files, and their progress line. */
#ifndef COVEY_CLI_CORE_FILE_TRANSFER_H
#define COVEY_CLI_CORE_FILE_TRANSFER_H

#include "client/cli/core/cli.h"

/* The state of one transfer's progress line. It starts as zeros. */
struct progress {
    int64_t began_ms, shown_ms;
};

int cli_write_all(int fd, const void *data, size_t len, const char *what, struct error *err);
/* Shows "WHAT: 42% (12.30MB/s, 7s left)" on a terminal. A total of 0 means that the size is unknown. */
void cli_progress(const struct cli *cli, struct progress *progress, const char *what, int64_t done, int64_t total);
/* Erases the line. */
void cli_progress_end(const struct progress *progress);
void progress_text(int64_t done, int64_t total, int64_t elapsed_ms, struct buf *out);
void progress_left(int64_t seconds, struct buf *out);
/* Appends the labelled progress of an operation that has changed since `previous`, which may be NULL; or nothing. */
void progress_of_operation(const json_t *operation, const json_t *previous, struct buf *out);
/* Sends all of `fd` as messages like `part`, whose bytes field is `data`. A read error cancels the call. */
int cli_send_file(struct cli *cli, struct covey_stream *stream, const ProtobufCMessage *part, ProtobufCBinaryData *data,
                  int fd, const char *path, const char *what, struct error *err);
/* Finishes an upload and frees the stream. `status` and `sending` are the result of sending. The caller owns *reply,
 * which is NULL on error. `reply` may be NULL. */
int cli_upload_end(struct covey_stream *stream, int status, struct error *sending, json_t **reply, struct error *err);

#endif
