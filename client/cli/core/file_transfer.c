/* Uploads and downloads of files, and their progress line. */
#include "client/cli/core/file_transfer.h"
#include "client/cli/core/output.h"
#include "client/cli/core/terminal.h"

#include <errno.h>
#include <stdcountof.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    PERCENT = 100,
    CLEARED_COLUMNS = 78,
    CHUNK_BYTES = 256 << 10,
    SHOWN_EVERY_MS = 200,
    RATE_AFTER_MS = 500, /* a rate over a shorter time would be misleading */
    MS = 1000,
};

int cli_write_all(int fd, const void *data, size_t len, const char *what, struct error *err)
{
    for (size_t done = 0; done < len;) {
        ssize_t n = write(fd, (const char *)data + done, len - done);
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "cannot write %s", what);
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

void progress_left(int64_t seconds, struct buf *out)
{
    if (seconds >= 3600) {
        buf_printf(out, "%lldh%02lldm left", (long long)(seconds / 3600), (long long)(seconds / 60 % 60));
    } else if (seconds >= 60) {
        buf_printf(out, "%lldm%02llds left", (long long)(seconds / 60), (long long)(seconds % 60));
    } else {
        buf_printf(out, "%llds left", (long long)seconds);
    }
}

void progress_text(int64_t done, int64_t total, int64_t elapsed_ms, struct buf *out)
{
    char size[CLI_DECIMAL_SIZE];
    if (total > 0) {
        buf_printf(out, "%lld%%", (long long)(done * PERCENT / total));
    } else {
        buf_puts(out, cli_decimal_size(done, size));
    }
    if (elapsed_ms < RATE_AFTER_MS || done <= 0) {
        return;
    }
    buf_printf(out, " (%s/s", cli_decimal_size((int64_t)((double)done / (double)elapsed_ms * MS), size));
    if (total > done) {
        buf_puts(out, ", ");
        progress_left((int64_t)((double)(total - done) / (double)done * (double)elapsed_ms / MS), out);
    }
    buf_puts(out, ")");
}

/* Returns the label of a key of an operation's metadata, or "" if its text needs none. */
static const char *progress_label(const json_t *operation, const char *key)
{
    static const char *const labels[][2] = {
        {"create_backup_progress", "Packing"},       {"upload_backup_progress", "Uploading"},
        {"download_backup_progress", "Downloading"}, {"restore_backup_progress", "Restoring"},
        {"verify_backup_progress", "Verifying"},     {"prune_backup_progress", "Pruning"},
        {"read_backup_progress", "Reading"}};
    for (size_t i = 0; i < countof(labels); i++) {
        if (str_eq(key, labels[i][0])) {
            return labels[i][1];
        }
    }
    return str_eq(key, "evacuation_progress") ? json_text(operation, "description") : "";
}

void progress_of_operation(const json_t *operation, const json_t *previous, struct buf *out)
{
    json_t *metadata = json_object_get(operation, "metadata"), *value = NULL;
    const char *key = NULL, *changed = NULL;
    json_object_foreach(metadata, key, value)
    {
        if (str_eq(strrchr(key, '_'), "_progress") && json_string_length(value) > 0 &&
            !json_equal(value, json_object_get(json_object_get(previous, "metadata"), key))) {
            changed = key;
        }
    }
    if (changed == NULL) {
        return;
    }
    const char *label = progress_label(operation, changed), *subject = json_text(metadata, "progress_subject");
    if (*label != '\0') {
        buf_printf(out, "%s%s%s: ", label, *subject != '\0' ? " " : "", subject);
    }
    buf_puts(out, json_text(metadata, changed));
}

void cli_progress(const struct cli *cli, struct progress *progress, const char *what, int64_t done, int64_t total)
{
    const int64_t now = time_mono_ms();
    if (progress->began_ms == 0) {
        progress->began_ms = now;
    }
    if (cli->quiet || !isatty(STDERR_FILENO) ||
        (progress->shown_ms != 0 && now - progress->shown_ms < SHOWN_EVERY_MS && done != total)) {
        return;
    }
    struct buf line = {0};
    buf_printf(&line, "%s: ", what);
    progress_text(done, total, now - progress->began_ms, &line);
    terminal_progress(stderr, line.data, CLEARED_COLUMNS);
    buf_free(&line);
    progress->shown_ms = now;
}

void cli_progress_end(const struct progress *progress)
{
    if (progress->shown_ms != 0) {
        terminal_progress(stderr, "", CLEARED_COLUMNS);
    }
}

int cli_send_file(struct cli *cli, struct covey_stream *stream, const ProtobufCMessage *part, ProtobufCBinaryData *data,
                  int fd, const char *path, const char *what, struct error *err)
{
    struct stat info;
    struct progress progress = {0};
    uint8_t *bytes = xmalloc(CHUNK_BYTES);
    int64_t sent = 0;
    int status = fstat(fd, &info) < 0 ? error_errno(err, errno, "%s", path) : STATUS_OK;
    while (status == STATUS_OK) {
        ssize_t len = read(fd, bytes, CHUNK_BYTES);
        if (len < 0 && errno == EINTR) {
            continue;
        }
        if (len <= 0) {
            status = len < 0 ? error_errno(err, errno, "%s", path) : STATUS_OK;
            if (status != STATUS_OK) {
                rpc_cancel(stream->call); /* the server would wait for the rest */
            }
            break;
        }
        *data = (ProtobufCBinaryData){(size_t)len, bytes};
        status = rpc_send(stream->call, part, err);
        sent += len;
        cli_progress(cli, &progress, what, sent, S_ISREG(info.st_mode) ? info.st_size : 0);
    }
    cli_progress_end(&progress);
    free(bytes);
    return status;
}

int cli_upload_end(struct covey_stream *stream, int status, struct error *sending, json_t **reply, struct error *err)
{
    ProtobufCMessage *message = NULL;
    json_t *answer = NULL;
    if (status == STATUS_OK) {
        client_stream_close_send(stream);
        status = client_stream_receive(stream, &message, sending);
    }
    if (status == STATUS_OK) {
        answer = client_json(message, sending);
    }
    /* If the server refuses the upload, the write fails too. Report the call's status, which has the reason. */
    const int final = answer == NULL ? client_stream_status(stream, err) : STATUS_OK;
    if (answer == NULL && (final == STATUS_OK || final == STATUS_CANCELLED || err->text[0] == '\0')) {
        *err = *sending;
    }
    covey_stream_free(stream);
    status = answer != NULL ? STATUS_OK : (int)err->code;
    if (reply != NULL) {
        *reply = answer;
    } else {
        json_decref(answer);
    }
    return status;
}
