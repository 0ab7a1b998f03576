/* console --type=vga: offers a virtual machine's screen on a local socket, and starts a SPICE viewer for it. Each
 * connection of the viewer becomes a stream of the console's operation, with one thread for each direction. The command
 * ends when the viewer has disconnected or exited, when the machine stops, or on a signal. */
#include "client/cli/commands/instances/screen.h"

#include "client/cli/core/call.h"
#include "client/cli/core/signals.h"
#include "proto/core/program.h"
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CHANNELS_MAX = 32 }; /* the server's limit */

struct channel {
    struct covey_stream *stream; /* NULL if the slot is free */
    int socket, event_fd;
    pthread_t thread;
    atomic_bool ended;
};

struct screen {
    struct covey_client *client;
    const char *id, *secret;
    struct covey_stream *control;
    char *directory, *path;
    int listener;
    int event_fd; /* signalled when a channel or the session has ended */
    atomic_bool ended, broken;
    pid_t viewer; /* 0 if the user starts one */
    struct channel channels[CHANNELS_MAX];
};

/* ---- channels ---- */

static void *copy_to_server(void *ud)
{
    struct channel *channel = ud;
    uint8_t data[CLIENT_CHUNK_BYTES];
    for (ssize_t count; (count = read(channel->socket, data, sizeof data)) != 0;) {
        if (count < 0 ? errno != EINTR
                      : client_attach_write(channel->stream, data, (size_t)count, ERROR_IGNORED) != STATUS_OK) {
            break;
        }
    }
    covey_stream_cancel(channel->stream);
    return NULL;
}

static bool send_all(int socket, const uint8_t *data, size_t length)
{
    while (length > 0) {
        const ssize_t count = send(socket, data, length, MSG_NOSIGNAL);
        if (count < 0 && errno != EINTR) {
            return false;
        }
        data += count > 0 ? count : 0;
        length -= count > 0 ? (size_t)count : 0;
    }
    return true;
}

/* The operation tells why a channel has ended. */
static void *run_channel(void *ud)
{
    struct channel *channel = ud;
    const uint8_t *data = NULL;
    size_t length = 0;
    pthread_t sender;
    const bool started = pthread_create(&sender, NULL, copy_to_server, channel) == 0;
    while (started && client_attach_read(channel->stream, &data, &length, ERROR_IGNORED) == STATUS_OK &&
           send_all(channel->socket, data, length)) {
    }
    shutdown(channel->socket, SHUT_RDWR);
    covey_stream_cancel(channel->stream);
    if (started) {
        pthread_join(sender, NULL);
    }
    atomic_store(&channel->ended, true);
    eventfd_write(channel->event_fd, 1);
    return NULL;
}

static void free_channel(struct channel *channel)
{
    covey_stream_free(channel->stream);
    channel->stream = NULL;
    close(channel->socket);
}

/* Frees the channels that have ended, or all. Returns how many remain. */
static size_t collect_channels(struct screen *screen, bool all)
{
    size_t open = 0;
    for (struct channel *channel = screen->channels; channel < screen->channels + CHANNELS_MAX; channel++) {
        if (channel->stream != NULL && (all || atomic_load(&channel->ended))) {
            shutdown(channel->socket, SHUT_RDWR);
            covey_stream_cancel(channel->stream);
            pthread_join(channel->thread, NULL);
            free_channel(channel);
        }
        open += channel->stream != NULL ? 1 : 0;
    }
    return open;
}

static int accept_channel(struct screen *screen, struct error *err)
{
    struct channel *channel = screen->channels;
    while (channel < screen->channels + CHANNELS_MAX && channel->stream != NULL) {
        channel++;
    }
    if (channel == screen->channels + CHANNELS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The viewer has opened more than %d channels", CHANNELS_MAX);
    }
    channel->socket = accept4(screen->listener, NULL, NULL, SOCK_CLOEXEC);
    channel->event_fd = screen->event_fd;
    atomic_store(&channel->ended, false);
    if (channel->socket < 0) {
        return error_errno(err, errno, "Failed to accept the viewer's connection");
    }
    if (client_attach(screen->client, screen->id, screen->secret, &channel->stream, err) != STATUS_OK) {
        close(channel->socket);
        return (int)err->code;
    }
    if (pthread_create(&channel->thread, NULL, run_channel, channel) != 0) {
        free_channel(channel);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    return STATUS_OK;
}

/* ---- the viewer ---- */

/* The directory keeps other users away from the screen. */
static int listen_locally(struct screen *screen, struct error *err)
{
    const char *temporary = getenv("TMPDIR");
    char *directory = xasprintf("%s/covey-screen-XXXXXX", str_empty(temporary) ? "/tmp" : temporary);
    if (mkdtemp(directory) == NULL) {
        error_errno(err, errno, "Failed to create %s", directory);
        free(directory);
        return (int)err->code;
    }
    screen->directory = directory;
    screen->path = xasprintf("%s/spice", directory);
    screen->listener = local_listen(screen->path, 0600, -1, 0, err);
    return screen->listener >= 0 ? STATUS_OK : (int)err->code;
}

static void start_viewer(struct screen *screen)
{
    char *uri = xasprintf("spice+unix://%s", screen->path), *option = xasprintf("--uri=%s", uri);
    const char *const viewers[][3] = {{"remote-viewer", uri, NULL}, {"spicy", option, NULL}};
    for (size_t i = 0; i < countof(viewers) && screen->viewer == 0; i++) {
        pid_t pid = 0;
        if (program_start(&(struct program){.argv = viewers[i]}, &pid) == 0) {
            screen->viewer = pid;
        }
    }
    if (screen->viewer == 0) {
        printf("Neither remote-viewer nor spicy is installed. Connect a SPICE client to:\n  %s\n", uri);
        fflush(stdout);
    }
    free(option);
    free(uri);
}

static int serve_viewer(struct screen *screen, struct error *err)
{
    struct pollfd fds[] = {{screen->event_fd, POLLIN, 0},
                           {screen->listener, POLLIN, 0},
                           {screen->viewer > 0 ? pidfd_open(screen->viewer, 0) : -1, POLLIN, 0}};
    bool connected = false;
    int status = STATUS_OK;
    while (status == STATUS_OK && !atomic_load(&screen->ended) && fds[2].revents == 0 &&
           (collect_channels(screen, false) > 0 || !connected)) {
        eventfd_t events = 0;
        if (poll(fds, 3, -1) <= 0) {
            continue;
        }
        if (fds[0].revents != 0) {
            eventfd_read(screen->event_fd, &events);
        }
        if (fds[1].revents != 0) {
            connected = true;
            status = accept_channel(screen, err);
        }
    }
    if (status == STATUS_OK && fds[2].revents != 0 && !connected) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "The SPICE viewer has exited without connecting");
    }
    if (fds[2].fd >= 0) {
        close(fds[2].fd);
    }
    return status;
}

/* ---- the session ---- */

static void end_session(struct screen *screen)
{
    atomic_store(&screen->ended, true);
    eventfd_write(screen->event_fd, 1);
}

static void on_signal(int number, void *ud)
{
    if (number != SIGWINCH) {
        end_session(ud);
    }
}

/* The server sends nothing on this stream, and closes it at the session's end. */
static void *watch_control(void *ud)
{
    struct screen *screen = ud;
    const uint8_t *data = NULL;
    size_t length = 0;
    while (client_attach_read(screen->control, &data, &length, ERROR_IGNORED) == STATUS_OK) {
    }
    atomic_store(&screen->broken, true);
    end_session(screen);
    return NULL;
}

static int run_session(struct screen *screen, struct error *err)
{
    struct error failure = ERROR_INIT;
    json_t *result = NULL;
    pthread_t watcher;
    if (pthread_create(&watcher, NULL, watch_control, screen) != 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    signals_handle(on_signal, screen);
    start_viewer(screen);
    const int status = serve_viewer(screen, err);
    signals_handle(NULL, NULL);
    collect_channels(screen, true);
    covey_stream_cancel(screen->control);
    pthread_join(watcher, NULL);
    if (screen->viewer > 0) {
        kill(screen->viewer, SIGTERM);
        waitpid(screen->viewer, NULL, 0);
    }
    /* The operation's error is the cause of any other. */
    if (client_wait_session(screen->client, screen->id, &screen->broken, &result, &failure) != STATUS_OK) {
        *err = failure;
    }
    json_decref(result);
    return failure.code != STATUS_OK ? (int)failure.code : status;
}

static int open_session(struct cli *cli, struct screen *screen, const char *name, struct error *err)
{
    json_t *operation = NULL;
    json_t *request = json_pack("{s:s, s:s, s:b}", "name", name, "type", "vga", "force", cli_switch(cli, "force"));
    if (cli_call(cli, screen->client, "Instances/ConsoleInstance", request, &operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_t *secrets = json_object_get(json_object_get(operation, "metadata"), "fds");
    screen->id = json_text(operation, "id");
    screen->secret = json_text(secrets, "0");
    int status = client_attach(screen->client, screen->id, json_text(secrets, "control"), &screen->control, err);
    if (status == STATUS_OK) {
        status = run_session(screen, err);
    }
    covey_stream_free(screen->control);
    json_decref(operation);
    return status;
}

int cli_screen(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    struct screen screen = {.client = client, .listener = -1, .event_fd = eventfd(0, EFD_CLOEXEC)};
    if (screen.event_fd < 0) {
        return error_errno(err, errno, "Failed to prepare the screen");
    }
    const int status =
        listen_locally(&screen, err) == STATUS_OK ? open_session(cli, &screen, name, err) : (int)err->code;
    if (screen.listener >= 0) {
        close(screen.listener);
    }
    if (screen.directory != NULL) {
        dir_remove_all(screen.directory, ERROR_IGNORED); /* it has only the socket */
    }
    free(screen.directory);
    free(screen.path);
    close(screen.event_fd);
    return status;
}
