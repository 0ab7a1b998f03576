/* The screen of a virtual machine. Its session lasts while the control stream is connected and the machine runs. A
 * SPICE client opens one connection for each of its channels, all with the secret of the stream "0". Each becomes a
 * session of its own, which is in no table, and whose thread copies bytes to and from the machine's SPICE server. */
#include "exec_private.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/threads.h"
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/pidfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum { CHANNELS_MAX = 32 }; /* of one session at a time; viewers use four to twelve */

struct channel {
    struct exec_session *screen, *session; /* one reference each */
    int socket;                            /* to the SPICE server */
    char chunk[EXEC_CHUNK_BYTES];          /* what the client's stream has not accepted yet */
    size_t length;
};

static void clear_ring(const struct exec_session *session)
{
    eventfd_t rings = 0;
    eventfd_read(session->event_fd, &rings); /* fails if nobody has rung */
}

/* ---- a channel ---- */

/* A session that cannot claim the screen must not connect, because the server would drop the current viewer. */
static bool await_open(struct exec_session *screen)
{
    pthread_mutex_lock(&screen->lock);
    while (screen->screen_state == SCREEN_WAITING) {
        pthread_cond_wait(&screen->changed, &screen->lock);
    }
    const bool open = screen->screen_state == SCREEN_OPEN;
    pthread_mutex_unlock(&screen->lock);
    return open;
}

/* Returns false when the channel has ended. *pending says that the server has not taken everything. */
static bool copy_to_server(struct channel *channel, bool *pending)
{
    struct exec_session *session = channel->session;
    pthread_mutex_lock(&session->lock);
    const ssize_t sent =
        session->in.len > 0 ? send(channel->socket, session->in.data, session->in.len, MSG_DONTWAIT | MSG_NOSIGNAL) : 0;
    const bool failed = sent < 0 && errno != EAGAIN && errno != EINTR;
    if (sent > 0) {
        session->in.len -= (size_t)sent;
        memmove(session->in.data, session->in.data + sent, session->in.len);
    }
    const bool resume = session->in_paused && session->in.len < EXEC_STDIN_QUEUE_MAX / 2;
    session->in_paused = session->in_paused && !resume;
    *pending = session->in.len > 0;
    const bool ended = failed || session->streams[EXEC_STDIN].lost || (session->in_end && !*pending);
    pthread_mutex_unlock(&session->lock);
    if (resume) {
        stream__resume(session, EXEC_STDIN);
    }
    return !ended;
}

/* Returns false when the channel has ended. */
static bool copy_to_client(struct channel *channel)
{
    if (channel->length == 0) {
        const ssize_t count = recv(channel->socket, channel->chunk, sizeof channel->chunk, MSG_DONTWAIT);
        if (count <= 0) {
            return count < 0 && (errno == EAGAIN || errno == EINTR);
        }
        channel->length = (size_t)count;
    }
    const int status = stream__send(channel->session, EXEC_STDIN, channel->chunk, channel->length, false);
    channel->length = status == STATUS_OK ? 0 : channel->length;
    return status == STATUS_OK || status == STATUS_RESOURCE_EXHAUSTED;
}

static void copy_both_ways(struct channel *channel)
{
    bool pending = false;
    while (copy_to_server(channel, &pending) && copy_to_client(channel)) {
        const short events = (short)((channel->length == 0 ? POLLIN : 0) | (pending ? POLLOUT : 0));
        struct pollfd fds[] = {{channel->screen->closed_fd, POLLIN, 0},
                               {channel->session->event_fd, POLLIN, 0},
                               {events != 0 ? channel->socket : -1, events, 0}};
        if (poll(fds, 3, channel->length > 0 ? EXEC_RETRY_MS : -1) > 0 && fds[0].revents != 0) {
            return;
        }
        clear_ring(channel->session);
    }
}

static void end_channel(struct channel *channel)
{
    pthread_mutex_lock(&channel->session->lock);
    channel->session->finished = true;
    pthread_mutex_unlock(&channel->session->lock);
    stream__finish_all(channel->session);
    pthread_mutex_lock(&channel->screen->lock);
    channel->screen->channels--;
    pthread_mutex_unlock(&channel->screen->lock);
    exec__unref(channel->session);
    exec__unref(channel->screen);
    free(channel);
}

static void run_channel(struct host *host, void *arg)
{
    struct channel *channel = arg;
    const struct exec_session *screen = channel->screen;
    struct error err = ERROR_INIT;
    if (!await_open(channel->screen)) {
        end_channel(channel);
        return;
    }
    if (screen->runtime->connect_screen(host, screen->console, &channel->socket, &err) == STATUS_OK) {
        copy_both_ways(channel);
        close(channel->socket);
    } else {
        log_warn("instance.screen", "instance=%s text=\"%s\"", screen->console, err.text);
    }
    end_channel(channel);
}

struct exec_session *screen__new_channel(struct exec_session *screen)
{
    struct exec_session *session = exec__new(screen->host, screen->operation, ERROR_IGNORED);
    if (session == NULL) {
        return NULL;
    }
    pthread_mutex_lock(&screen->lock);
    const bool allowed = screen->screen_state != SCREEN_CLOSED && screen->channels < CHANNELS_MAX;
    screen->channels += allowed ? 1 : 0;
    pthread_mutex_unlock(&screen->lock);
    if (!allowed) {
        exec__unref(session);
        return NULL;
    }
    session->streams[EXEC_STDIN].secret = xstrdup(screen->streams[EXEC_STDIN].secret);
    return session;
}

void screen__start_channel(struct exec_session *screen, struct exec_session *session)
{
    struct channel *channel = xcalloc(1, sizeof *channel);
    struct error err = ERROR_INIT;
    channel->screen = screen;
    channel->session = session;
    if (host__thread(screen->host, run_channel, channel, &err) != STATUS_OK) {
        log_warn("instance.screen", "instance=%s text=\"%s\"", screen->console, err.text);
        end_channel(channel);
    }
}

/* ---- the session ---- */

static int open_machine(const struct exec_session *screen)
{
    registry__lock(screen->host);
    const struct instance *one = instances__find(screen->host, screen->console);
    const int64_t pid = one != NULL ? one->pid : 0;
    registry__unlock(screen->host);
    return pid > 0 ? pidfd_open((pid_t)pid, 0) : -1;
}

static void set_state(struct exec_session *screen, enum screen_state state)
{
    pthread_mutex_lock(&screen->lock);
    screen->screen_state = state;
    pthread_cond_broadcast(&screen->changed);
    pthread_mutex_unlock(&screen->lock);
}

static bool is_wanted(struct exec_session *screen)
{
    pthread_mutex_lock(&screen->lock);
    const bool wanted = !screen->cancelled && !screen->streams[EXEC_CONTROL].lost;
    pthread_mutex_unlock(&screen->lock);
    return wanted;
}

int screen__run(struct exec_session *screen, struct error *err)
{
    int probe = -1;
    if (screen->runtime->connect_screen == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "VGA console is only supported by virtual machines");
    }
    /* A channel could not tell its client why it fails. The server ignores a connection that sends nothing. */
    if (screen->runtime->connect_screen(screen->host, screen->console, &probe, err) != STATUS_OK) {
        return (int)err->code;
    }
    close(probe);
    struct pollfd fds[] = {{open_machine(screen), POLLIN, 0}, {screen->event_fd, POLLIN, 0}};
    if (fds[0].fd < 0) {
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is not running");
    }
    set_state(screen, SCREEN_OPEN);
    while (is_wanted(screen) && (poll(fds, 2, -1) < 0 || fds[0].revents == 0)) {
        clear_ring(screen);
    }
    close(fds[0].fd);
    return STATUS_OK;
}

void screen__close(struct exec_session *screen)
{
    set_state(screen, SCREEN_CLOSED);
    eventfd_write(screen->closed_fd, 1); /* cannot overflow */
}
