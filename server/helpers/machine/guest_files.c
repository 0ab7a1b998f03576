/* `covey-machine serve-files` has the protocol of `covey-instance serve-files` (../instance/files/serve.h), and passes
 * each command on to the guest agent. FILE_FD_ROOT is the machine's run-time directory. */
#include "guest.h"
#include "server/helpers/instance/files/serve.h"
#include <errno.h>
#include <limits.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    DAEMON_SOCKET = STDIN_FILENO,
    LINE_BYTES_MAX = 16 << 10,
    NAMES_BYTES_MAX = 8 << 20, /* as in a container */
    LINK_BYTES_MAX = 2 * PATH_MAX,
    SILENT_MS_MAX = 60 * 1000,
};

struct transfer {
    int *pipes; /* the daemon's descriptors; -1 once closed */
    int streams[FILE_STREAM_COUNT];
    struct lines control, data;
    json_t *answer; /* the agent's */
    struct pump pumps[2];
};

static void close_fd(int *fd)
{
    if (*fd >= 0) {
        close(*fd);
    }
    *fd = -1;
}

static int report_interruption(struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "The transfer was interrupted");
}

static int report_invalid(struct error *err)
{
    return error_set(err, STATUS_INTERNAL, GUEST_INVALID);
}

/* ---- waiting ---- */

static bool has_ended(const struct transfer *transfer)
{
    return transfer->answer != NULL || transfer->control.ended;
}

static void follow_control(struct transfer *transfer)
{
    json_t *line = NULL;
    while (transfer->answer == NULL && (line = lines_next(&transfer->control)) != NULL) {
        if (json_object_get(line, "progress") == NULL) {
            transfer->answer = line;
        } else {
            json_decref(line);
        }
    }
}

/* Waits for one of the events, or for a line of the agent. `guests_turn` limits the wait. Fails when the daemon or the
 * reader of its pipe has left. */
static int wait_for(struct transfer *transfer, struct pollfd first, struct pollfd second, bool guests_turn,
                    struct error *err)
{
    struct pollfd fds[] = {{DAEMON_SOCKET, 0, 0},
                           {transfer->pipes[FILE_FD_STREAM], 0, 0},
                           {has_ended(transfer) ? -1 : transfer->control.fd, POLLIN, 0},
                           first,
                           second};
    struct pollfd *pipe = &fds[1];
    if (poll(pipe, 1, 0) > 0 && (pipe->revents & POLLERR) == 0) {
        pipe->fd = -1; /* its writer has finished, which poll() would report again and again */
    }
    const int count = poll(fds, countof(fds), guests_turn ? SILENT_MS_MAX : -1);
    if (count == 0) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, GUEST_SILENT);
    }
    if ((count < 0 && errno != EINTR) || fds[0].revents != 0 || (pipe->revents & POLLERR) != 0) {
        return report_interruption(err);
    }
    if (fds[2].revents != 0) {
        follow_control(transfer);
    }
    return STATUS_OK;
}

static const struct pollfd nothing = {.fd = -1};

static int collect_answer(struct transfer *transfer, struct error *err)
{
    close_fd(&transfer->pipes[FILE_FD_STREAM]);
    while (!has_ended(transfer)) {
        if (wait_for(transfer, nothing, nothing, true, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (transfer->answer == NULL) {
        return transfer->control.invalid ? report_invalid(err) : error_set(err, STATUS_UNAVAILABLE, GUEST_LOST);
    }
    return guest_reports__status(transfer->answer, err);
}

/* For data that is incomplete or invalid: the agent may know why. */
static int explain_data(struct transfer *transfer, struct error *err)
{
    shutdown(transfer->data.fd, SHUT_RDWR);
    return transfer->data.invalid || collect_answer(transfer, err) == STATUS_OK ? report_invalid(err) : (int)err->code;
}

/* ---- reading ---- */

static int receive_header(struct transfer *transfer, json_t **out, struct error *err)
{
    while ((*out = lines_next(&transfer->data)) == NULL) {
        if (transfer->data.ended) {
            return explain_data(transfer, err);
        }
        if (wait_for(transfer, (struct pollfd){transfer->data.fd, POLLIN, 0}, nothing, true, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Receives until `data.text` has the size. */
static int receive_content(struct transfer *transfer, size_t size, struct error *err)
{
    struct buf *text = &transfer->data.text;
    while (text->len < size) {
        char chunk[PUMP_BYTES];
        if (wait_for(transfer, (struct pollfd){transfer->data.fd, POLLIN, 0}, nothing, true, err) != STATUS_OK) {
            return (int)err->code;
        }
        const ssize_t count = recv(transfer->data.fd, chunk, sizeof chunk, MSG_DONTWAIT);
        if (count == 0 || (count < 0 && errno != EAGAIN && errno != EINTR)) {
            return explain_data(transfer, err);
        }
        buf_add(text, chunk, count > 0 ? (size_t)count : 0);
    }
    return STATUS_OK;
}

/* Clients use names and links to create files of their own. */
static int check_content(struct transfer *transfer, const char *type, int64_t size, struct error *err)
{
    const struct buf *text = &transfer->data.text;
    const bool names = str_eq(type, "directory"), link = str_eq(type, "symlink");
    if ((names && size > NAMES_BYTES_MAX) || (link && (size == 0 || size > LINK_BYTES_MAX))) {
        return report_invalid(err);
    }
    if ((names || link) && receive_content(transfer, (size_t)size, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool valid = (int64_t)text->len <= size && (!names || guest_reports__are_names(text->data, text->len)) &&
                       (!link || memchr(text->data, '\0', text->len) == NULL);
    return valid ? STATUS_OK : report_invalid(err);
}

static bool write_all(int fd, const char *data, size_t length)
{
    for (size_t done = 0; done < length;) {
        const ssize_t count = TEMP_FAILURE_RETRY(write(fd, data + done, length - done));
        if (count < 0) {
            return false;
        }
        done += (size_t)count;
    }
    return true;
}

/* Sends the header, and what has arrived after it. The pipe still blocks. */
static int send_header(const struct transfer *transfer, const json_t *header, struct error *err)
{
    char *text = json_dumps(header, JSON_COMPACT), *line = xasprintf("%s\n", text);
    const bool sent = write_all(transfer->pipes[FILE_FD_STREAM], line, strlen(line)) &&
                      write_all(transfer->pipes[FILE_FD_STREAM], transfer->data.text.data, transfer->data.text.len);
    free(line);
    free(text);
    return sent ? STATUS_OK : report_interruption(err);
}

static int pass_content(struct transfer *transfer, int64_t size, struct error *err)
{
    struct pump *pump = &transfer->pumps[0];
    pump_init(pump, transfer->data.fd, transfer->pipes[FILE_FD_STREAM]);
    pump->bytes_max = size;
    while (pump->moved_bytes < size) {
        const struct pollfd event = pump_event(pump);
        if (pump_is_done(pump)) {
            return pump->broken ? report_interruption(err) : explain_data(transfer, err);
        }
        if (!pump_run(pump) && wait_for(transfer, event, nothing, event.fd == pump->from, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int relay_read(struct transfer *transfer, struct error *err)
{
    json_t *received = NULL;
    if (receive_header(transfer, &received, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *header = guest_reports__file_header(received);
    json_decref(received);
    if (header == NULL) {
        return report_invalid(err);
    }
    const int64_t size = helper__number(header, "size", 0);
    const bool passed = check_content(transfer, helper__text(header, "type"), size, err) == STATUS_OK &&
                        send_header(transfer, header, err) == STATUS_OK &&
                        pass_content(transfer, size - (int64_t)transfer->data.text.len, err) == STATUS_OK;
    json_decref(header);
    return passed ? collect_answer(transfer, err) : (int)err->code;
}

/* ---- writing ---- */

/* The confirmation follows the last byte, so that a file that this process has cut off is never taken for complete. */
static int relay_write(struct transfer *transfer, struct error *err)
{
    struct pump *pump = &transfer->pumps[0];
    pump_init(pump, transfer->pipes[FILE_FD_STREAM], transfer->data.fd);
    while (!pump_is_done(pump) && !has_ended(transfer)) {
        const struct pollfd event = pump_event(pump);
        if (!pump_run(pump) && wait_for(transfer, event, nothing, event.fd == pump->to, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    char word = 0;
    /* The daemon confirms before it closes the pipe. */
    if (pump->ended && recv(transfer->pipes[FILE_FD_ASIDE], &word, 1, MSG_DONTWAIT) == 1) {
        (void)send(transfer->streams[FILE_STREAM_ASIDE], &word, 1, MSG_NOSIGNAL); /* the answer shows a failure */
    }
    shutdown(transfer->data.fd, SHUT_WR);
    shutdown(transfer->streams[FILE_STREAM_ASIDE], SHUT_WR);
    return collect_answer(transfer, err);
}

/* ---- SFTP: the client parses the guest's answers, as it would those of any server ---- */

static int relay_sftp(struct transfer *transfer, struct error *err)
{
    struct pump *requests = &transfer->pumps[0], *answers = &transfer->pumps[1];
    json_t *header = NULL;
    if (receive_header(transfer, &header, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_decref(header);
    header = json_pack("{s:s}", "type", "sftp");
    const int status = send_header(transfer, header, err);
    json_decref(header);
    if (status != STATUS_OK) {
        return status;
    }
    pump_init(requests, transfer->pipes[FILE_FD_ASIDE], transfer->streams[FILE_STREAM_ASIDE]);
    pump_init(answers, transfer->data.fd, transfer->pipes[FILE_FD_STREAM]);
    while (!pump_is_done(answers)) {
        const bool ending = pump_is_done(requests) && pump_event(answers).fd == answers->from;
        if (wait_for(transfer, pump_event(requests), pump_event(answers), ending, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (pump_run(requests) && pump_is_done(requests)) {
            shutdown(requests->to, SHUT_WR);
        }
        pump_run(answers);
    }
    return answers->broken ? report_interruption(err) : collect_answer(transfer, err);
}

/* ---- requests ---- */

static int relay_command(struct transfer *transfer, const char *command, struct error *err)
{
    if (str_eq(command, "read")) {
        return relay_read(transfer, err);
    }
    if (str_eq(command, "write") || str_eq(command, "replace")) {
        return relay_write(transfer, err);
    }
    return str_eq(command, "sftp") ? relay_sftp(transfer, err) : collect_answer(transfer, err);
}

static int run_command(struct control_message *request, struct error *err)
{
    static struct transfer transfer;
    char directory[sizeof "/proc/self/fd/-2147483648"];
    snprintf(directory, sizeof directory, "/proc/self/fd/%d", request->fds[FILE_FD_ROOT]);
    for (; request->fd_count < FILE_FDS; request->fd_count++) {
        request->fds[request->fd_count] = -1;
    }
    if (guest_client__call(directory, SERVICE_FILE, json_incref(request->body), transfer.streams, FILE_STREAM_COUNT,
                           err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer.pipes = request->fds;
    transfer.answer = NULL;
    transfer.control = (struct lines){.fd = transfer.streams[FILE_STREAM_CONTROL], .bytes_max = LINE_BYTES_MAX};
    transfer.data = (struct lines){.fd = transfer.streams[FILE_STREAM_DATA], .bytes_max = LINE_BYTES_MAX};
    const int status = relay_command(&transfer, helper__text(request->body, "command"), err);
    for (size_t i = 0; i < FILE_STREAM_COUNT; i++) {
        close(transfer.streams[i]);
    }
    json_decref(transfer.answer);
    buf_free(&transfer.control.text);
    buf_free(&transfer.data.text);
    return status;
}

int guest_files__serve(void)
{
    struct control_message request;
    struct pollfd readable = {DAEMON_SOCKET, POLLIN, 0};
    while (TEMP_FAILURE_RETRY(poll(&readable, 1, -1)) > 0 &&
           control_receive(DAEMON_SOCKET, &request, ERROR_IGNORED) == STATUS_OK) {
        struct error err = ERROR_INIT;
        /* The first message has no descriptors, and a UID/GID map that only containers need. */
        const bool done = request.fd_count == 0 || run_command(&request, &err) == STATUS_OK;
        control_message_clear(&request);
        struct control_message answer = {.body = done ? json_pack("{s:b}", "ok", true) : helper__error_answer(&err)};
        json_object_set_new(answer.body, "last", json_false());
        control_send(DAEMON_SOCKET, &answer, ERROR_IGNORED); /* if the daemon has left, the loop ends */
        control_message_clear(&answer);
    }
    return 0;
}
