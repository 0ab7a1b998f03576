/* Exec sessions on this member (spec/api.md 6.1). A session waits for its streams, runs its command (exec_run.c), and keeps the result for a while, so that a new
 * leader that asks again for the same operation gets the same answer. */
#include "exec.h"

#include "exec_private.h"
#include "logs.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/agent/application/application.h"
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

static const char *const stream_names[EXEC_STREAMS] = {"0", "1", "2", "control"};

/* ---- sessions ---- */

void exec__unref(struct exec_session *s)
{
    if (atomic_fetch_sub(&s->refs, 1) != 1)
        return;
    for (int i = 0; i < EXEC_STREAMS; i++)
        free(s->streams[i].secret);
    buf_free(&s->in);
    rpc_call_unref(s->call);
    close(s->event_fd);
    if (s->closed_fd >= 0)
        close(s->closed_fd);
    pthread_cond_destroy(&s->changed);
    pthread_mutex_destroy(&s->lock);
    free(s->operation);
    free(s->logs);
    free(s->line);
    free(s->console);
    free(s);
}

void exec__ring(struct exec_session *s)
{
    uint64_t one = 1;
    if (write(s->event_fd, &one, sizeof(one)) < 0 && errno != EAGAIN)
        log_warn("exec.ring", "errno=%d", errno);
}

/* host->execs->lock held */
static struct exec_session *find_locked(struct host *host, const char *operation)
{
    for (struct exec_session *s = host->execs->sessions; s; s = s->next)
        if (str_eq(s->operation, operation)) {
            atomic_fetch_add(&s->refs, 1);
            return s;
        }
    return NULL;
}

struct exec_session *exec__find(struct host *host, const char *operation)
{
    pthread_mutex_lock(&host->execs->lock);
    struct exec_session *s = find_locked(host, operation);
    pthread_mutex_unlock(&host->execs->lock);
    return s;
}

/* The first line for the helper. Streams wait only briefly for their session, so this must not use the pool, which may hang. */
static char *helper_line(struct host *host, const struct runtime *runtime, const Covey__Internal__V1__ExecRequest *request, const char *key, bool console)
{
    json_t *command = json_array(), *environment = json_array();
    const char *cwd = request->cwd;
    for (size_t i = 0; i < request->n_command; i++)
        json_array_append_new(command, json_string(request->command[i]));
    for (size_t i = 0; i < request->n_environment; i++) {
        char *pair = xasprintf("%s=%s", request->environment[i]->key, request->environment[i]->value);
        json_array_append_new(environment, json_string(pair));
        free(pair);
        if (str_empty(cwd) && str_eq(request->environment[i]->key, "HOME"))
            cwd = request->environment[i]->value;
    }
    json_t *root = json_pack("{s:o, s:o, s:I, s:I, s:s, s:b, s:I, s:I, s:b, s:b}", "command", command,
                             "environment", environment, "uid", (json_int_t)request->user, "gid", (json_int_t)request->group, "cwd",
                             str_empty(cwd) ? "/" : cwd, "pty", request->interactive ? 1 : 0, "width", (json_int_t)request->width, "height",
                             (json_int_t)request->height, "console", console, "needs_cwd", request->needs_cwd);
    if (root && request->wait_for_streams && !request->interactive)
        json_object_set_new(root, "holds_input", json_true());
    if (root)
        application__complete_exec(host, key, request, root);
    if (root)
        runtime->describe_exec(host, key, request->spec, root);
    char *text = root ? json_dumps(root, JSON_COMPACT) : NULL, *line = text ? xasprintf("%s\n", text) : NULL;
    json_decref(root);
    free(text);
    return line;
}

static int check_command(const Covey__Internal__V1__ExecRequest *request, struct error *err)
{
    size_t bytes = 0;
    if (!request->n_command || str_empty(request->command[0]))
        return error_set(err, STATUS_INVALID_ARGUMENT, "No command specified");
    for (size_t i = 0; i < request->n_command; i++)
        bytes += strlen(request->command[i]) + 1;
    for (size_t i = 0; i < request->n_environment; i++) {
        bytes += strlen(request->environment[i]->key) + strlen(request->environment[i]->value) + 2;
        if (str_empty(request->environment[i]->key) || strchr(request->environment[i]->key, '='))
            return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid environment variable name");
    }
    if (bytes > EXEC_COMMAND_BYTES_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Command and environment are longer than %d bytes", EXEC_COMMAND_BYTES_MAX);
    if (request->user < 0 || request->group < 0 || request->user >= UINT32_MAX || request->group >= UINT32_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid user or group ID");
    return STATUS_OK;
}

static int check_request(struct host *host, const Covey__Internal__V1__ExecRequest *request, bool command, struct error *err)
{
    if (instances__check_spec(request->spec, err))
        return err->code;
    if (!host__name_ok(request->operation))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid operation ID");
    if (command && check_command(request, err))
        return err->code;
    if (request->width < 0 || request->height < 0 || request->width > UINT16_MAX || request->height > UINT16_MAX)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid width or height");
    return STATUS_OK;
}

static int check_state(struct host *host, const Covey__Internal__V1__ExecRequest *request, struct error *err)
{
    int status = instances__status(host, request->spec, NULL);
    if (status == INSTANCE_FROZEN || status == INSTANCE_FREEZING)
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is frozen");
    if (status != INSTANCE_RUNNING && status != INSTANCE_STOPPING)
        return error_because(err, CAUSE_NOT_RUNNING, STATUS_FAILED_PRECONDITION, "Instance is not running");
    return STATUS_OK;
}

struct exec_session *exec__new(struct host *host, const char *operation, struct error *err)
{
    int event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (event_fd < 0) {
        error_errno(err, errno, "Failed to prepare the session");
        return NULL;
    }
    struct exec_session *s = xcalloc(1, sizeof(*s));
    s->host = host;
    s->operation = xstrdup(operation);
    s->event_fd = event_fd;
    s->closed_fd = -1;
    atomic_init(&s->refs, 1);
    pthread_mutex_init(&s->lock, NULL);
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&s->changed, &attr);
    pthread_condattr_destroy(&attr);
    return s;
}

static struct exec_session *session_new(struct host *host, const Covey__Internal__V1__ExecRequest *request, const char *console, unsigned options,
                                        struct error *err)
{
    struct exec_session *s = exec__new(host, request->operation, err);
    if (!s)
        return NULL;
    char *key = instances__key(request->spec->project, request->spec->name);
    s->runtime = instances__runtime(host, key);
    s->line = helper_line(host, s->runtime, request, key, console != NULL);
    free(key);
    s->force = options & EXEC_FORCE;
    s->screen = options & EXEC_SCREEN;
    if (!s->line || (s->screen && (s->closed_fd = eventfd(0, EFD_CLOEXEC)) < 0)) {
        if (s->line)
            error_errno(err, errno, "Failed to prepare the session");
        else
            error_set(err, STATUS_INVALID_ARGUMENT, "Command or environment is not UTF-8");
        exec__unref(s);
        return NULL;
    }
    s->logs = logs__folder(host, request->spec);
    s->console = console ? xstrdup(console) : NULL;
    s->interactive = request->interactive;
    s->wait = request->wait_for_streams;
    s->record = request->record_output && !request->wait_for_streams;
    atomic_store(&s->refs, 2); /* table, thread */
    for (size_t i = 0; i < request->n_secrets; i++)
        for (int k = 0; k < EXEC_STREAMS; k++)
            if (str_eq(request->secrets[i]->key, stream_names[k]) && !s->streams[k].secret && !(s->interactive && (k == EXEC_STDOUT || k == EXEC_STDERR)))
                s->streams[k].secret = xstrdup(request->secrets[i]->value);
    return s;
}

/* ---- waiting for streams ---- */

static bool streams_ready(const struct exec_session *s)
{
    if (s->call)
        return true;
    if (s->screen)
        return s->streams[EXEC_CONTROL].link;
    if (s->interactive)
        return s->streams[EXEC_STDIN].link && s->streams[EXEC_CONTROL].link;
    return s->streams[EXEC_STDIN].link && s->streams[EXEC_STDOUT].link && s->streams[EXEC_STDERR].link;
}

static int wait_streams(struct exec_session *s, struct error *err)
{
    struct timespec until;
    int rc = 0;
    time_deadline(&until, (int64_t)EXEC_STREAMS_WAIT_MS * host_patience);
    pthread_mutex_lock(&s->lock);
    while (s->wait && !streams_ready(s) && !s->cancelled && rc != ETIMEDOUT)
        rc = pthread_cond_timedwait(&s->changed, &s->lock, &until);
    bool ready = !s->wait || streams_ready(s), cancelled = s->cancelled;
    pthread_mutex_unlock(&s->lock);
    if (cancelled)
        return error_set(err, STATUS_CANCELLED, "The command was cancelled");
    return ready ? STATUS_OK : error_set(err, STATUS_DEADLINE_EXCEEDED, "Timed out waiting for websockets to connect");
}

/* ---- result ---- */

static void answer(struct rpc_call *call, int64_t result, const char *error)
{
    Covey__Internal__V1__ExecResponse response = COVEY__INTERNAL__V1__EXEC_RESPONSE__INIT;
    response.return_ = result;
    response.error = (char *)(uintptr_t)error;
    rpc_finish(call, &response.base, STATUS_OK, NULL);
    rpc_call_unref(call);
}

/* Takes the session out of the table. The caller has another reference. */
static void session_forget(struct exec_session *s)
{
    bool listed = false;
    pthread_mutex_lock(&s->host->execs->lock);
    for (struct exec_session **at = &s->host->execs->sessions; *at; at = &(*at)->next) {
        if (*at == s) {
            *at = s->next;
            listed = true;
            break;
        }
    }
    pthread_mutex_unlock(&s->host->execs->lock);
    if (listed)
        exec__unref(s);
}

static void session_finish(struct exec_session *s)
{
    if (s->screen)
        screen__close(s);
    stream__finish_all(s);
    pthread_mutex_lock(&s->lock);
    s->finished = true;
    s->finished_ms = time_mono_ms();
    struct exec_waiter *waiters = s->waiters;
    s->waiters = NULL;
    pthread_mutex_unlock(&s->lock);
    stream__finish_all(s); /* of a stream that came in between */
    while (waiters) {
        struct exec_waiter *one = waiters;
        waiters = one->next;
        answer(one->call, s->result, s->error); /* final: no writer after `finished` */
        free(one);
    }
    if (s->call) /* no leader will ask for its result */
        session_forget(s);
}

static void session_run(struct host *host, void *arg)
{
    struct exec_session *s = arg;
    struct error err = ERROR_INIT;
    sigset_t pipe_only;
    sigemptyset(&pipe_only);
    sigaddset(&pipe_only, SIGPIPE); /* of a command that does not read its input */
    pthread_sigmask(SIG_BLOCK, &pipe_only, NULL);
    int rc = wait_streams(s, &err);
    if (*s->error)
        rc = error_set(&err, STATUS_FAILED_PRECONDITION, "%s", s->error);
    if (!rc && s->console)
        rc = console__claim(s, &err);
    if (!rc)
        rc = s->screen ? screen__run(s, &err) : exec__run(s, &err);
    if (rc) {
        pthread_mutex_lock(&s->lock);
        s->result = -1;
        snprintf(s->error, sizeof(s->error), "%s", err.text);
        pthread_mutex_unlock(&s->lock);
    }
    session_finish(s);
    exec__unref(s);
}

/* ---- calls ---- */

static void waiter_gone(struct rpc_call *call, void *ud)
{
    struct exec_session *s = ud;
    struct exec_waiter *found = NULL;
    pthread_mutex_lock(&s->lock);
    for (struct exec_waiter **at = &s->waiters; *at; at = &(*at)->next) {
        if ((*at)->call != call)
            continue;
        found = *at;
        *at = found->next;
        break;
    }
    pthread_mutex_unlock(&s->lock);
    if (found) { /* the session goes on; who asks again finds it */
        rpc_finish(call, NULL, STATUS_CANCELLED, NULL);
        rpc_call_unref(call);
        free(found);
    }
    exec__unref(s);
}

/* Joins the call to the session or answers it from its result. Takes the reference of `s`. */
static int join(struct exec_session *s, struct rpc_call *call, Covey__Internal__V1__ExecResponse **response)
{
    pthread_mutex_lock(&s->lock);
    if (s->finished) {
        Covey__Internal__V1__ExecResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
        covey__internal__v1__exec_response__init(out);
        out->return_ = s->result;
        out->error = arena_strdup(rpc_arena(call), s->error);
        *response = out;
        pthread_mutex_unlock(&s->lock);
        exec__unref(s);
        return STATUS_OK;
    }
    struct exec_waiter *waiter = xcalloc(1, sizeof(*waiter));
    *waiter = (struct exec_waiter){s->waiters, call};
    s->waiters = waiter;
    rpc_call_ref(call); /* for the line below: the session may finish at once */
    pthread_mutex_unlock(&s->lock);
    rpc_call_on_done(call, waiter_gone, s);
    rpc_call_unref(call);
    return RPC_LATER;
}

/* host->execs->lock held. How many run; the oldest of too many ended ones is taken out (*old, the caller's reference). */
static unsigned count_running(struct host *host, struct exec_session **old)
{
    unsigned running = 0, ended = 0;
    struct exec_session **oldest = NULL; /* new ones stand in front */
    for (struct exec_session **at = &host->execs->sessions; *at; at = &(*at)->next) {
        pthread_mutex_lock(&(*at)->lock);
        bool finished = (*at)->finished;
        pthread_mutex_unlock(&(*at)->lock);
        running += !finished;
        ended += finished;
        oldest = finished ? at : oldest;
    }
    *old = NULL;
    if (ended >= EXEC_REMEMBERED_MAX) {
        *old = *oldest;
        *oldest = (*old)->next;
    }
    return running;
}

/* host->execs->lock held. A cancellation may overtake the command on its way from the leader: the ids of the last ones that found nothing are kept. */
static bool cancelled_early(struct host *host, const char *operation)
{
    for (int i = 0; i < EXEC_CANCELLED_MAX; i++)
        if (str_eq(host->execs->cancelled[i], operation))
            return true;
    return false;
}

/* Starts `mine` and returns it with a reference. If its operation has a session already, returns that instead; if there are too many, NULL. Both free `mine`. */
static struct exec_session *session_start(struct host *host, struct exec_session *mine, struct error *err)
{
    struct exec_session *old;
    pthread_mutex_lock(&host->execs->lock);
    struct exec_session *s = find_locked(host, mine->operation); /* a repetition may have come meanwhile */
    unsigned count = count_running(host, &old);
    const bool full = !s && (count >= EXEC_SESSIONS_MAX || host->stopping);
    if (!s && !full) {
        mine->cancelled = cancelled_early(host, mine->operation);
        mine->next = host->execs->sessions;
        host->execs->sessions = mine;
        atomic_fetch_add(&mine->refs, 1);
    }
    pthread_mutex_unlock(&host->execs->lock);
    if (old)
        exec__unref(old);
    if (full)
        error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "More than %d commands on this member", EXEC_SESSIONS_MAX);
    if (s || full) {
        exec__unref(mine);
        exec__unref(mine);
        return s;
    }
    stream__offer(host, mine->operation);
    if (host__thread(host, session_run, mine, err)) { /* nobody runs it: its result is the failure */
        snprintf(mine->error, sizeof(mine->error), "%s", err->text);
        mine->result = -1;
        session_finish(mine);
        exec__unref(mine);
    }
    return mine;
}

struct exec_session *exec__begin_call(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *request,
                                      struct error *err)
{
    if (check_request(host, request, true, err) || check_state(host, request, err))
        return NULL;
    struct exec_session *mine = session_new(host, request, NULL, 0, err);
    if (!mine)
        return NULL;
    mine->call = rpc_call_ref(call);
    return session_start(host, mine, err);
}

int exec__handle(struct rpc_call *call, const Covey__Internal__V1__ExecRequest *request, Covey__Internal__V1__ExecResponse **response, struct error *err, void *ud)
{
    return exec__begin(ud, call, request, NULL, 0, response, err);
}

int exec__begin(struct host *host, struct rpc_call *call, const Covey__Internal__V1__ExecRequest *request, const char *console, unsigned options,
                Covey__Internal__V1__ExecResponse **response, struct error *err)
{
    struct exec_session *s = exec__find(host, request->operation);
    if (s)
        return join(s, call, response);
    if (request->again)
        return error_set(err, STATUS_FAILED_PRECONDITION, "It is unknown whether the command has finished");
    struct error state = ERROR_INIT;
    if (check_request(host, request, !console, err))
        return err->code;
    if (check_state(host, request, &state) && !request->wait_for_streams) {
        *err = state;
        return err->code;
    }
    struct exec_session *mine = session_new(host, request, console, options, err);
    if (!mine)
        return err->code;
    snprintf(mine->error, sizeof(mine->error), "%s", state.text); /* clients hear it when their streams are there */
    s = session_start(host, mine, err);
    return s ? join(s, call, response) : (int)err->code;
}

int exec__cancel(struct host *host, const char *operation, struct error *err)
{
    if (!host__name_ok(operation))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid operation ID");
    pthread_mutex_lock(&host->execs->lock);
    struct exec_session *s = find_locked(host, operation);
    if (!s)
        snprintf(host->execs->cancelled[host->execs->cancelled_next++ % EXEC_CANCELLED_MAX], sizeof(host->execs->cancelled[0]), "%s", operation);
    pthread_mutex_unlock(&host->execs->lock);
    if (!s)
        return STATUS_OK; /* ended long ago, or not here yet */
    pthread_mutex_lock(&s->lock);
    s->cancelled = true;
    pthread_cond_broadcast(&s->changed);
    pthread_mutex_unlock(&s->lock);
    exec__ring(s);
    exec__unref(s);
    return STATUS_OK;
}

void exec__tick(struct host *host)
{
    int64_t now = time_mono_ms();
    struct exec_session *old = NULL;
    pthread_mutex_lock(&host->execs->lock);
    for (struct exec_session **at = &host->execs->sessions; *at;) {
        struct exec_session *s = *at;
        pthread_mutex_lock(&s->lock);
        bool forget = s->finished && (host->stopping || now - s->finished_ms >= EXEC_RESULT_KEPT_MS);
        pthread_mutex_unlock(&s->lock);
        if (!forget) {
            at = &s->next;
            continue;
        }
        *at = s->next;
        s->next = old;
        old = s;
    }
    pthread_mutex_unlock(&host->execs->lock);
    while (old) {
        struct exec_session *next = old->next;
        exec__unref(old);
        old = next;
    }
    stream__tick(host, false);
}

/* Kills every command; their threads end soon, host_stop waits for them. */
void exec__stop_all(struct host *host)
{
    pthread_mutex_lock(&host->execs->lock);
    for (struct exec_session *s = host->execs->sessions; s; s = s->next) {
        pthread_mutex_lock(&s->lock);
        s->cancelled = true;
        pthread_cond_broadcast(&s->changed);
        pthread_mutex_unlock(&s->lock);
        exec__ring(s);
    }
    pthread_mutex_unlock(&host->execs->lock);
    stream__tick(host, true);
}

void exec__init(struct host *host, const struct migration_lookup *migrations)
{
    host->execs = xcalloc(1, sizeof(*host->execs));
    pthread_mutex_init(&host->execs->lock, NULL);
    host->execs->migrations = migrations;
}

void exec__free(struct host *host)
{
    exec__tick(host); /* drops the sessions that have just ended */
    pthread_mutex_destroy(&host->execs->lock);
    free(host->execs);
}
